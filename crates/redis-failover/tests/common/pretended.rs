//! A pretended node, for answers that real nodes give only at rare moments.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::thread::{self, JoinHandle};

use serde_json::{Value, json};

/// Answers every `GET` with `read`, and every change with `changed`. Without that, it dies at the first change. Returns the address.
pub fn node(read: &Value, changed: Option<String>) -> String {
    let (listener, addr) = listen();
    let read = http("200 OK", read);
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let is_read = read_request(&mut stream).starts_with("GET ");
            let answer = if is_read { Some(&read) } else { changed.as_ref() };
            let Some(answer) = answer else { return };
            let _ = stream.write_all(answer.as_bytes());
        }
    });
    addr
}

/// Shows that it is alive, and then gives one answer. Returns the address, and a thread that returns the request that got it.
pub fn once(answer: String) -> (String, JoinHandle<String>) {
    let (listener, addr) = listen();
    let asked = thread::spawn(move || {
        let reply = |answer: String| {
            let (mut stream, _) = listener.accept().expect("somebody asks");
            let request = read_request(&mut stream);
            stream.write_all(answer.as_bytes()).expect("the answer is waited for");
            request
        };
        assert!(reply(http("200 OK", &json!({}))).starts_with("GET "));
        reply(answer)
    });
    (addr, asked)
}

fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let addr = listener.local_addr().expect("it is bound").to_string();
    (listener, addr)
}

fn read_request(stream: &mut TcpStream) -> String {
    let mut request = [0; 4096];
    let length = stream.read(&mut request).unwrap_or(0);
    String::from_utf8_lossy(&request[..length]).into_owned()
}

/// A whole HTTP response.
pub fn http(status: &str, body: &Value) -> String {
    let body = body.to_string();
    format!(
        "HTTP/1.1 {status}\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
        body.len()
    )
}
