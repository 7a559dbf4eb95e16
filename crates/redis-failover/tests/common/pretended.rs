//! A pretended node, for answers that real nodes give only at rare moments.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;

use serde_json::Value;

/// Answers every `GET` with `read`, and every change with `changed`. Without that, it dies at the first change. Returns the address.
pub fn node(read: &Value, changed: Option<String>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let addr = listener.local_addr().expect("it is bound").to_string();
    let read = http("200 OK", read);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut request = [0; 4096];
            let _ = stream.read(&mut request);
            let answer = if request.starts_with(b"GET ") { Some(&read) } else { changed.as_ref() };
            let Some(answer) = answer else { return };
            let _ = stream.write_all(answer.as_bytes());
        }
    });
    addr
}

/// A whole HTTP response.
pub fn http(status: &str, body: &Value) -> String {
    let body = body.to_string();
    format!(
        "HTTP/1.1 {status}\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
        body.len()
    )
}
