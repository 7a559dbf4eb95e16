//! Replies, and how they are encoded in RESP2 and RESP3.

use std::fmt::{Display, Write as _};

use bytes::{BufMut as _, Bytes, BytesMut};

/// The protocol version of a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Proto {
    #[default]
    Resp2,
    Resp3,
}

/// A reply or a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ClientReply {
    /// A short status, such as `OK`.
    Simple(String),
    /// An error. The first word is its code.
    Error(String),
    Integer(i64),
    Bulk(Bytes),
    /// A missing text.
    Null,
    /// A missing list.
    NullArray,
    Array(Vec<Self>),
    /// An unordered list; an array in RESP2.
    Set(Vec<Self>),
    /// Names and values; a flat array in RESP2.
    Map(Vec<(Self, Self)>),
    /// A message to a subscriber; an array in RESP2.
    Push(Vec<Self>),
    /// A text with its format; a bulk string in RESP2.
    Verbatim(String),
    /// Several replies to one request, such as `SUBSCRIBE a b`.
    Several(Vec<Self>),
    /// Already encoded for the protocol of the connection.
    Encoded(Bytes),
}

impl ClientReply {
    pub(super) fn ok() -> Self {
        Self::Simple("OK".to_owned())
    }

    pub(super) fn error(text: impl Into<String>) -> Self {
        Self::Error(text.into())
    }

    pub(super) fn text(text: impl Into<String>) -> Self {
        Self::Bulk(Bytes::from(text.into()))
    }

    /// An array of texts.
    pub(super) fn texts<T: Into<String>>(texts: impl IntoIterator<Item = T>) -> Self {
        Self::Array(texts.into_iter().map(Self::text).collect())
    }

    /// An array of statuses, which is the format of `HELP`.
    pub(super) fn lines<'a>(lines: impl IntoIterator<Item = &'a str>) -> Self {
        Self::Array(lines.into_iter().map(|line| Self::Simple(line.to_owned())).collect())
    }

    /// Appends the encoded reply.
    pub(super) fn write(&self, proto: Proto, out: &mut BytesMut) {
        let is_resp3 = proto == Proto::Resp3;
        match self {
            Self::Simple(text) => put_line(out, b'+', text),
            Self::Error(text) => put_line(out, b'-', text),
            Self::Integer(number) => put_number(out, b':', number),
            Self::Bulk(bytes) => put_bulk(out, bytes),
            Self::Null | Self::NullArray if is_resp3 => out.put_slice(b"_\r\n"),
            Self::Null => out.put_slice(b"$-1\r\n"),
            Self::NullArray => out.put_slice(b"*-1\r\n"),
            Self::Array(items) => put_items(out, b'*', items, proto),
            Self::Set(items) => put_items(out, if is_resp3 { b'~' } else { b'*' }, items, proto),
            Self::Push(items) => put_items(out, if is_resp3 { b'>' } else { b'*' }, items, proto),
            Self::Map(pairs) => {
                put_map_head(out, pairs.len(), proto);
                for (name, value) in pairs {
                    name.write(proto, out);
                    value.write(proto, out);
                }
            }
            Self::Verbatim(text) if is_resp3 => {
                put_number(out, b'=', text.len() + 4);
                out.put_slice(b"txt:");
                out.put_slice(text.as_bytes());
                out.put_slice(b"\r\n");
            }
            Self::Verbatim(text) => put_bulk(out, text.as_bytes()),
            Self::Several(replies) => replies.iter().for_each(|reply| reply.write(proto, out)),
            Self::Encoded(bytes) => out.put_slice(bytes),
        }
    }
}

/// Encodes a map of texts field by field, because an answer can have thousands of maps.
pub(super) struct Fields {
    pairs: usize,
    body: BytesMut,
    value: String,
}

impl Fields {
    pub(super) fn new() -> Self {
        Self { pairs: 0, body: BytesMut::with_capacity(1024), value: String::new() }
    }

    pub(super) fn put(&mut self, name: &str, value: impl Display) {
        self.value.clear();
        write!(self.value, "{value}").expect("writing to a String cannot fail");
        put_bulk(&mut self.body, name.as_bytes());
        put_bulk(&mut self.body, self.value.as_bytes());
        self.pairs += 1;
    }

    /// Appends the encoded map.
    pub(super) fn finish(self, proto: Proto, out: &mut BytesMut) {
        put_map_head(out, self.pairs, proto);
        out.put_slice(&self.body);
    }
}

/// The head of an array. The caller appends the items.
pub(super) fn put_array_head(out: &mut BytesMut, items: usize) {
    put_number(out, b'*', items);
}

fn put_map_head(out: &mut BytesMut, pairs: usize, proto: Proto) {
    match proto {
        Proto::Resp2 => put_number(out, b'*', pairs * 2),
        Proto::Resp3 => put_number(out, b'%', pairs),
    }
}

fn put_items(out: &mut BytesMut, kind: u8, items: &[ClientReply], proto: Proto) {
    put_number(out, kind, items.len());
    items.iter().for_each(|item| item.write(proto, out));
}

fn put_bulk(out: &mut BytesMut, bytes: &[u8]) {
    put_number(out, b'$', bytes.len());
    out.put_slice(bytes);
    out.put_slice(b"\r\n");
}

fn put_number(out: &mut BytesMut, kind: u8, number: impl Display) {
    out.put_u8(kind);
    write!(out, "{number}\r\n").expect("writing to a BytesMut cannot fail");
}

/// The text may contain words of the request. A line end in them must not end the reply.
fn put_line(out: &mut BytesMut, kind: u8, text: &str) {
    out.put_u8(kind);
    out.extend(text.bytes().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }));
    out.put_slice(b"\r\n");
}

/// An error with a message of this program.
pub(super) fn refused(why: &str) -> ClientReply {
    ClientReply::error(format!("ERR {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(reply: &ClientReply, proto: Proto) -> String {
        let mut out = BytesMut::new();
        reply.write(proto, &mut out);
        String::from_utf8(out.to_vec()).expect("it is text")
    }

    #[test]
    fn resp3_types_are_written_as_arrays_or_strings_in_resp2() {
        let map = ClientReply::Map(vec![(ClientReply::text("a"), ClientReply::Integer(1))]);
        assert_eq!(written(&map, Proto::Resp2), "*2\r\n$1\r\na\r\n:1\r\n");
        assert_eq!(written(&map, Proto::Resp3), "%1\r\n$1\r\na\r\n:1\r\n");
        assert_eq!(written(&ClientReply::NullArray, Proto::Resp2), "*-1\r\n");
        assert_eq!(written(&ClientReply::Null, Proto::Resp2), "$-1\r\n");
        assert_eq!(written(&ClientReply::Null, Proto::Resp3), "_\r\n");
        let help = ClientReply::Verbatim("x".to_owned());
        assert_eq!(written(&help, Proto::Resp2), "$1\r\nx\r\n");
        assert_eq!(written(&help, Proto::Resp3), "=5\r\ntxt:x\r\n");
        let push = ClientReply::Push(vec![ClientReply::Integer(1)]);
        assert_eq!(written(&push, Proto::Resp3), ">1\r\n:1\r\n");
    }

    #[test]
    fn an_error_is_one_line_whatever_it_repeats() {
        assert_eq!(written(&ClientReply::error("ERR a\r\nb"), Proto::Resp2), "-ERR a  b\r\n");
    }
}
