use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

use super::*;

const OLD_LOGIN: &str = r#"{"message":"etcdserver: revision of auth store is old","code":3}"#;

/// Answers each request by its path and login, and gives its address.
async fn server(answer: fn(path: &str, login: &str) -> (u16, &'static str)) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let addr = listener.local_addr().expect("it listens").to_string();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut stream = BufReader::new(stream);
                let (mut path, mut login, mut length) = (String::new(), String::new(), 0);
                let mut line = String::new();
                while stream.read_line(&mut line).await.is_ok_and(|read| read > 0) {
                    let head = std::mem::take(&mut line).trim_end().to_ascii_lowercase();
                    if let Some(rest) = head.strip_prefix("post ") {
                        path = rest.split(' ').next().unwrap_or_default().to_owned();
                        login.clear();
                    } else if let Some(value) = head.strip_prefix("authorization: ") {
                        login = value.to_owned();
                    } else if let Some(value) = head.strip_prefix("content-length: ") {
                        length = value.parse().expect("a number");
                    } else if head.is_empty() {
                        let mut body = vec![0; length];
                        stream.read_exact(&mut body).await.expect("the body");
                        let (status, body) = answer(&path, &login);
                        let length = body.len();
                        let text = format!(
                            "HTTP/1.1 {status} x\r\ncontent-length: {length}\r\n\r\n{body}"
                        );
                        stream.write_all(text.as_bytes()).await.expect("it listens");
                    }
                }
            });
        }
    });
    addr
}

async fn client(addrs: &[String], login: Option<(String, SecretString)>) -> EtcdClient {
    EtcdClient::new(&StoreServer::all(addrs, &LastAnswers::default()).await, 0, login)
}

#[tokio::test]
async fn a_server_that_cannot_serve_is_left_for_another_one() {
    let cut_off = server(|_, _| {
        (503, r#"{"error":{"grpc_code":14,"http_code":503,"message":"etcdserver: no leader"}}"#)
    });
    let learner = server(|_, _| {
        (503, r#"{"message":"etcdserver: rpc not supported for learner","code":14}"#)
    });
    let whole = server(|_, _| (200, r#"{"result":{"TTL":"2"}}"#));
    let http = client(&[cut_off.await, learner.await, whole.await], None).await;
    for _ in 0..2 {
        let answer: Value = http.call("/v3/lease/keepalive", &json!({})).await.expect("an answer");
        assert_eq!(answer["result"]["TTL"], "2");
        assert_eq!(http.current(), 2);
    }
}

#[tokio::test]
async fn an_expired_login_is_renewed_once() {
    let login = Some(("guard".to_owned(), SecretString::from("pw")));
    let renewed = server(|path, login| match (path, login) {
        ("/v3/auth/authenticate", "") => (200, r#"{"token":"new"}"#),
        (_, "new") => (200, r#"{"count":"1"}"#),
        _ => (400, OLD_LOGIN),
    });
    let http = client(&[renewed.await], login.clone()).await;
    *lock(&http.token) = Some(Some(Arc::new(SecretString::from("old"))));
    let answer: Value = http.call("/v3/kv/range", &json!({})).await.expect("an answer");
    assert_eq!(answer["count"], "1");

    let never = server(|path, _| match path {
        "/v3/auth/authenticate" => (200, r#"{"token":"new"}"#),
        _ => (400, OLD_LOGIN),
    });
    let http = client(&[never.await], login).await;
    let end = http.call::<Value>("/v3/kv/range", &json!({})).await;
    assert!(matches!(end, Err(RequestError::Refused(_))), "{end:?}");
}

/// Operators first configure a login on all nodes, and then enable authentication.
#[tokio::test]
async fn a_login_does_no_harm_where_there_are_no_users_yet() {
    let login = Some(("guard".to_owned(), SecretString::from("pw")));
    let open = server(|path, _| match path {
        "/v3/auth/authenticate" => {
            (400, r#"{"message":"etcdserver: authentication is not enabled","code":9}"#)
        }
        _ => (200, r#"{"count":"1"}"#),
    });
    let http = client(&[open.await], login).await;
    let answer: Value = http.call("/v3/kv/range", &json!({})).await.expect("an answer");
    assert_eq!(answer["count"], "1");
}

#[tokio::test]
async fn a_proxy_without_its_server_is_left_for_another_address() {
    let proxy = server(|_, _| (503, "<html>")).await;
    let whole = server(|_, _| (200, r#"{"token":"new"}"#)).await;
    for login in [None, Some(("guard".to_owned(), SecretString::from("pw")))] {
        let http = client(&[proxy.clone(), whole.clone()], login).await;
        let why = http.call::<Value>("/v3/kv/range", &json!({})).await.expect_err("not etcd");
        assert!(why.to_string().contains("HTTP status 503"), "{why}");
        http.call::<Value>("/v3/kv/range", &json!({})).await.expect("an answer");
    }
}
