//! What a connection reveals of its password.

use std::sync::{Arc, Mutex};

use tokio::net::TcpListener;

use super::*;
use crate::clock::Clock;
use crate::config::{Credentials, TlsConfig};
use crate::redis::Interview;
use crate::resolve::Resolver;

const PASSWORD: &str = "swordfish";

/// A server that sends `reply` after each read, and all bytes that it has received.
async fn server(reply: &'static [u8]) -> (Addr, Arc<Mutex<Vec<u8>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let addr = Addr::from(listener.local_addr().expect("it is bound"));
    let received = Arc::<Mutex<Vec<u8>>>::default();
    let all = Arc::clone(&received);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let (all, mut bytes) = (Arc::clone(&all), [0; 4096]);
            tokio::spawn(async move {
                while let Ok(count @ 1..) = stream.read(&mut bytes).await {
                    all.lock().expect("no panic").extend_from_slice(&bytes[..count]);
                    let _ = stream.write_all(reply).await;
                }
            });
        }
    });
    (addr, received)
}

fn assert_no_password(received: &Mutex<Vec<u8>>) {
    let received = received.lock().expect("no panic");
    assert!(!received.is_empty() && !String::from_utf8_lossy(&received).contains(PASSWORD));
}

/// The server stands for a TLS port that is too slow.
#[tokio::test]
async fn a_port_that_answers_no_plain_request_gets_no_password_in_plain_text() {
    let ca = tempfile::NamedTempFile::new().expect("a file");
    let made = rcgen::generate_simple_self_signed(["ca".to_owned()]).expect("a certificate");
    std::fs::write(&ca, made.cert.pem()).expect("the file is ours");
    for optional in [false, true] {
        let (addr, received) = server(b"").await;
        let ca_file = Some(ca.path().to_owned());
        let tls = Some(TlsConfig { optional, ca_file, ..TlsConfig::default() });
        let credentials =
            Credentials { password: Some(PASSWORD.into()), tls, ..Credentials::default() };
        let login = Login::try_from(&credentials).expect("the files are valid");
        let (mut own, resolver) = (login.clone(), Resolver::new());
        let interview =
            timeout(TIMEOUT * 2, Interview::begin(&addr, &login, &resolver, Clock::start()));
        let (opened, _) = tokio::join!(Client::log_in(&addr, &mut own), interview);
        assert!(matches!(opened, Err(Unanswered::Silent(_))), "{opened:?}");
        assert_no_password(&received);
    }
    let (addr, received) = server(b"").await;
    assert!(Client::open(&addr, None, None, Some(&PASSWORD.into())).await.is_err());
    assert_no_password(&received);
}

#[tokio::test]
async fn an_error_that_repeats_the_password_is_cut() {
    let (addr, _) =
        server(b"-ERR unknown command 'AUTH', with args beginning with: 'swordfish'\r\n").await;
    let error =
        Client::open(&addr, None, None, Some(&PASSWORD.into())).await.expect_err("it refuses");
    assert_eq!(error, Unanswered::Refused("ERR unknown command 'AUTH'".to_owned()));
}
