//! A front between a client and servers that send anything, and fail at any moment.
//!
//! The input is a list of steps, separated by `|`. The first letter of each says what happens: see [`play`].

#![no_main]

use std::sync::mpsc;
use std::time::Duration;

use failover_front::{Front, Role, Route, Settings, Stream};
use tokio::io::{AsyncWriteExt as _, duplex};
use tokio::sync::watch;

/// More than any input produces, so that the pipes need not be read.
const PIPE_BYTES: usize = 1 << 24;
/// More than a client may keep in the front's memory.
const LONG_BYTES: usize = 70_000;
const STEPS_MAX: usize = 64;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_time().start_paused(true).build().expect("a runtime").block_on(play(input));
});

async fn play(input: &[u8]) {
    let role = if input.starts_with(b"|") { Role::PreferReplica } else { Role::Master };
    let settings = Settings { role, hold_max: Duration::from_secs(1), hold_bytes_max: 1024 };
    let (route, known) = watch::channel(Route::to_master("first:1"));
    let (opened, servers) = mpsc::channel();
    let front = Front::new(settings, known).dial_with(move |_| {
        let (near, far) = duplex(PIPE_BYTES);
        let _ = opened.send(far);
        async move { Ok(Stream::Right(Box::new(near))) }
    });
    let (mut client, near) = duplex(PIPE_BYTES);
    tokio::spawn(front.carry(near));
    let mut server = None;
    for (number, step) in input.split(|byte| *byte == b'|').take(STEPS_MAX).enumerate() {
        server = servers.try_iter().last().or(server);
        match (step, &mut server) {
            ([b'c', bytes @ ..], _) => drop(client.write_all(bytes).await),
            ([b'w', words @ ..], _) => drop(client.write_all(&request(words)).await),
            (b"l", _) => drop(client.write_all(&[b'x'; LONG_BYTES]).await),
            ([b's', bytes @ ..], Some(server)) => drop(server.write_all(bytes).await),
            (b"k", _) => server = None,
            (b"p", _) => route.send_modify(|route| route.is_changing ^= true),
            (b"m", _) => drop(route.send(Route::to_master(&format!("next:{number}")))),
            (b"t", _) => tokio::time::sleep(Duration::from_millis(600)).await,
            _ => continue,
        }
        tokio::task::yield_now().await;
    }
}

fn request(words: &[u8]) -> Vec<u8> {
    let words = words.split(|byte| *byte == b' ');
    let mut request = format!("*{}\r\n", words.clone().count()).into_bytes();
    for word in words {
        request.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
    }
    request
}
