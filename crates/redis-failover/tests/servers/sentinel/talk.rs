//! A raw connection to a Sentinel: it sends a line, and returns the reply unchanged.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use crate::common::PATIENCE;

/// One value of an answer, with the type that it had on the wire.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Said {
    /// A status or an error, its first character included.
    Line(String),
    Number(String),
    Text(String),
    Nothing,
    /// A list, set, map or push, with its type character.
    List(char, Vec<Self>),
}

pub(super) struct Talk {
    stream: BufReader<TcpStream>,
}

impl Talk {
    pub(super) fn to(addr: &str) -> Self {
        Self::try_to(addr).unwrap_or_else(|| panic!("nobody answers at {addr}"))
    }

    pub(super) fn try_to(addr: &str) -> Option<Self> {
        let stream = TcpStream::connect(addr).ok()?;
        stream.set_read_timeout(Some(PATIENCE)).expect("it is no zero");
        stream.set_nodelay(true).expect("it is a TCP connection");
        Some(Self { stream: BufReader::new(stream) })
    }

    /// The first answer to a request.
    pub(super) fn ask(&mut self, request: &str) -> Said {
        self.send(request);
        self.next()
    }

    /// All replies to a request, with the parts that may differ between Sentinels normalized.
    pub(super) fn ask_all(&mut self, request: &str) -> Vec<String> {
        // This marker is returned after all other replies, in any state of the connection.
        const END: &str = "end-of-the-answers";
        self.send(request);
        self.send(&format!("PING {END}"));
        let answers = std::iter::from_fn(|| Some(self.next()));
        let answers = answers.take_while(|answer| !format!("{answer:?}").contains(END));
        answers.map(|answer| answer.alike()).collect()
    }

    pub(super) fn send(&mut self, request: &str) {
        self.stream.get_mut().write_all(format!("{request}\r\n").as_bytes()).expect("it listens");
    }

    /// Sends as many requests as fit, without reading the replies.
    pub(super) fn pour(&mut self, requests: &str) {
        let stream = self.stream.get_mut();
        stream.set_write_timeout(Some(Duration::from_millis(10))).expect("it is no zero");
        let _ = stream.write(requests.as_bytes());
    }

    /// Whether the other side closes the connection without another word.
    pub(super) fn is_closed(&mut self) -> bool {
        match self.stream.read(&mut [0]) {
            Ok(count) => count == 0,
            Err(error) => error.kind() == ErrorKind::ConnectionReset,
        }
    }

    /// The next reply or pushed message.
    pub(super) fn next(&mut self) -> Said {
        let mut line = String::new();
        self.stream.read_line(&mut line).expect("an answer comes");
        let line = line.trim_end();
        let (kind, rest) = line.split_at_checked(1).expect("the connection is still there");
        let kind = kind.chars().next().expect("it is one character");
        let items = |count: usize, this: &mut Self| (0..count).map(|_| this.next()).collect();
        match kind {
            '+' | '-' => Said::Line(line.to_owned()),
            ':' => Said::Number(rest.to_owned()),
            '_' => Said::Nothing,
            '$' | '*' if rest == "-1" => Said::Nothing,
            '$' | '=' => {
                let mut text = vec![0; rest.parse::<usize>().expect("a length") + 2];
                self.stream.read_exact(&mut text).expect("the whole text comes");
                text.truncate(text.len() - 2);
                Said::Text(String::from_utf8(text).expect("it is text"))
            }
            '%' => Said::List(kind, items(rest.parse::<usize>().expect("a length") * 2, self)),
            '*' | '~' | '>' => Said::List(kind, items(rest.parse().expect("a length"), self)),
            other => panic!("no type begins with {other:?}: {line}"),
        }
    }
}

impl Said {
    /// Names and values of an instance.
    pub(super) fn fields(&self) -> BTreeMap<String, String> {
        let Self::List(_, items) = self else { panic!("{self:?}") };
        items.chunks(2).map(|pair| (pair[0].text(), pair[1].text())).collect()
    }

    pub(super) fn text(&self) -> String {
        let Self::Text(text) = self else { panic!("{self:?}") };
        text.clone()
    }

    /// The reply as text, without the numbers, ids and versions that differ between Sentinels.
    pub(super) fn alike(&self) -> String {
        match self {
            Self::Line(line) => format!("{line:?}"),
            Self::Number(_) => ":N".to_owned(),
            Self::Nothing => "nothing".to_owned(),
            Self::Text(text) => {
                let is_version = text.contains('.') && !text.starts_with("127.");
                let is_number = !text.is_empty()
                    && text.bytes().all(|c| c.is_ascii_digit() || (is_version && c == b'.'));
                let is_id = text.len() == 40 && text.bytes().all(|c| c.is_ascii_hexdigit());
                match (is_number, is_id) {
                    (true, _) => "N".to_owned(),
                    (_, true) => "ID".to_owned(),
                    // Valkey's name for itself.
                    _ if text == "valkey" => "\"redis\"".to_owned(),
                    _ => format!("{text:?}"),
                }
            }
            Self::List(kind, items) => {
                // Since Valkey 9.1, `HELLO` lists Lua as a module.
                let items = items.iter().map(Self::alike).filter(|item| {
                    !item.starts_with(r#"*["name", "lua""#)
                        && !item.starts_with(r#"%["name", "lua""#)
                });
                let items: Vec<String> = items.collect();
                format!("{kind}[{}]", items.join(", "))
            }
        }
    }
}
