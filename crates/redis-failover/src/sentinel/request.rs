//! Reads requests: arrays of strings, or lines of words as people type them.
//!
//! An incomplete request is parsed again from its beginning when more bytes arrive. The limits keep that cheap.

use bytes::{Buf as _, Bytes, BytesMut};

/// Maximum size of a request in bytes.
pub(super) const REQUEST_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of words in a request.
const WORDS_MAX: usize = 1024;

/// A protocol error, with the message of a Redis server. The connection must be closed, because the start of the next
/// request is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("ERR Protocol error: {0}")]
pub(crate) struct InvalidRequest(String);

/// Takes the next request out of the buffer; `None` if it is incomplete. An empty line is a request without words.
///
/// # Errors
/// If the bytes are not a request, or exceed a limit.
pub(crate) fn take(buffer: &mut BytesMut) -> Result<Option<Vec<Bytes>>, InvalidRequest> {
    match buffer.first() {
        None => Ok(None),
        Some(b'*') => take_list(buffer),
        Some(_) => take_line(buffer),
    }
}

fn take_list(buffer: &mut BytesMut) -> Result<Option<Vec<Bytes>>, InvalidRequest> {
    let broken = |why: &str| Err(InvalidRequest(why.to_owned()));
    let Some((count, mut at)) = number(buffer, 1)? else {
        return too_long(buffer, "too big mbulk count string");
    };
    let words = match count {
        Some(count) if count <= 0 => 0,
        Some(count) => usize::try_from(count).unwrap_or(usize::MAX),
        None => return broken("invalid multibulk length"),
    };
    if words > WORDS_MAX {
        return broken("invalid multibulk length");
    }
    let mut ranges = Vec::with_capacity(words.min(16));
    for _ in 0..words {
        match buffer.get(at) {
            None => return too_long(buffer, "too big request"),
            Some(b'$') => {}
            Some(other) => {
                return Err(InvalidRequest(format!("expected '$', got '{}'", char::from(*other))));
            }
        }
        let Some((length, start)) = number(buffer, at + 1)? else {
            return too_long(buffer, "too big bulk count string");
        };
        let Some(length) = length.and_then(|length| usize::try_from(length).ok()) else {
            return broken("invalid bulk length");
        };
        if length > REQUEST_BYTES_MAX {
            return broken("invalid bulk length");
        }
        ranges.push(start..start + length);
        at = start + length + 2;
    }
    if at > REQUEST_BYTES_MAX {
        return broken("too big request");
    }
    if buffer.len() < at {
        return Ok(None);
    }
    let request = buffer.split_to(at).freeze();
    Ok(Some(ranges.into_iter().map(|range| request.slice(range)).collect()))
}

/// The number in the line at this position, and the position of the next line; `None` if the line is incomplete. The number
/// is `None` if the line has another text.
fn number(buffer: &BytesMut, from: usize) -> Result<Option<(Option<i64>, usize)>, InvalidRequest> {
    let rest = buffer.get(from..).unwrap_or_default();
    let Some(end) = memchr::memchr(b'\r', rest) else { return Ok(None) };
    if rest.len() < end + 2 {
        return Ok(None);
    }
    let number = std::str::from_utf8(&rest[..end]).ok().and_then(|text| text.parse().ok());
    Ok(Some((number, from + end + 2)))
}

fn too_long<T>(buffer: &BytesMut, why: &str) -> Result<Option<T>, InvalidRequest> {
    if buffer.len() >= REQUEST_BYTES_MAX { Err(InvalidRequest(why.to_owned())) } else { Ok(None) }
}

fn take_line(buffer: &mut BytesMut) -> Result<Option<Vec<Bytes>>, InvalidRequest> {
    let Some(end) = memchr::memchr(b'\n', buffer) else {
        return too_long(buffer, "too big inline request");
    };
    let line = buffer.split_to(end);
    buffer.advance(1);
    let line = line.strip_suffix(b"\r").unwrap_or(&line);
    words(line).map(Some).ok_or_else(|| InvalidRequest("unbalanced quotes in request".to_owned()))
}

/// Splits a line as a shell does. `"…"` can have escapes.
fn words(line: &[u8]) -> Option<Vec<Bytes>> {
    let mut words = Vec::new();
    let mut rest = line.iter().copied().peekable();
    loop {
        while rest.next_if(u8::is_ascii_whitespace).is_some() {}
        if rest.peek().is_none() {
            return Some(words);
        }
        let mut word = Vec::new();
        while let Some(byte) = rest.next_if(|byte| !byte.is_ascii_whitespace()) {
            if !matches!(byte, b'"' | b'\'') {
                word.push(byte);
                continue;
            }
            loop {
                match rest.next()? {
                    end if end == byte => break,
                    b'\\' if byte == b'"' => word.push(escaped(rest.next()?, &mut rest)?),
                    b'\\' if rest.next_if_eq(&b'\'').is_some() => word.push(b'\''),
                    other => word.push(other),
                }
            }
            // A closing quote must end the word.
            if rest.peek().is_some_and(|next| !next.is_ascii_whitespace()) {
                return None;
            }
        }
        words.push(Bytes::from(word));
    }
}

fn escaped(kind: u8, rest: &mut impl Iterator<Item = u8>) -> Option<u8> {
    let digit = |byte: u8| char::from(byte).to_digit(16).and_then(|digit| u8::try_from(digit).ok());
    Some(match kind {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'b' => 8,
        b'a' => 7,
        b'x' => digit(rest.next()?)? * 16 + digit(rest.next()?)?,
        other => other,
    })
}

/// A word as text. Names are always UTF-8, so a lossy conversion cannot match a wrong one.
pub(super) fn text(word: &Bytes) -> String {
    String::from_utf8_lossy(word).into_owned()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn read(text: &str) -> Result<Option<Vec<String>>, String> {
        let taken = take(&mut BytesMut::from(text)).map_err(|broken| broken.to_string())?;
        let text = |word: Bytes| String::from_utf8(word.to_vec()).expect("it is text");
        Ok(taken.map(|words| words.into_iter().map(text).collect()))
    }

    #[test]
    fn requests_are_read_when_they_are_complete_and_one_at_a_time() {
        let whole = "*2\r\n$4\r\nPING\r\n$2\r\nhi\r\n";
        for end in 0..whole.len() {
            assert_eq!(read(&whole[..end]), Ok(None), "{end}");
        }
        let mut two = BytesMut::from(format!("{whole}PING\r\n").as_str());
        assert_eq!(take(&mut two).expect("a request").expect("all of it").len(), 2);
        assert_eq!(take(&mut two).expect("a request").expect("all of it"), ["PING"]);
        assert!(two.is_empty());
    }

    #[test]
    fn a_line_is_split_as_by_a_shell() {
        let line = r#" SENTINEL  master "my \"first\" \x41" 'it\'s' "#;
        let words = ["SENTINEL", "master", "my \"first\" A", "it's"].map(str::to_owned);
        assert_eq!(read(&format!("{line}\r\n")), Ok(Some(words.to_vec())));
        assert_eq!(read("\r\n"), Ok(Some(Vec::new())));
        let why = "ERR Protocol error: unbalanced quotes in request".to_owned();
        assert_eq!(read("GET \"a\n"), Err(why.clone()));
        assert_eq!(read("GET \"a\"b\n"), Err(why));
    }

    proptest! {
        /// Whatever is sent, in pieces or at once, is read in the same way.
        #[test]
        fn pieces_are_read_like_the_whole(
            bytes in proptest::collection::vec(prop::sample::select(b"*$123\r\n ab\"'\\x".to_vec()), 0..60),
            at in 0_usize..60,
        ) {
            let read = |pieces: &[&[u8]]| {
                let (mut buffer, mut requests) = (BytesMut::new(), Vec::new());
                for piece in pieces {
                    buffer.extend_from_slice(piece);
                    loop {
                        match take(&mut buffer) {
                            Ok(Some(words)) => requests.push(words),
                            Ok(None) => break,
                            Err(broken) => return (requests, Some(broken)),
                        }
                    }
                }
                (requests, None)
            };
            let (first, second) = bytes.split_at(at.min(bytes.len()));
            prop_assert_eq!(read(&[first, second]), read(&[&bytes]));
        }
    }

    #[test]
    fn damaged_requests_are_read_or_refused() {
        let examples: [&[u8]; 3] = [
            b"*3\r\n$8\r\nSENTINEL\r\n$6\r\nmaster\r\n$5\r\ncache\r\n",
            b"SENTINEL MASTER \"my \\\"first\\\" \\x41\" 'it\\'s'\r\nPING\r\n",
            b"*1\r\n$4\r\nPING\r\n*0\r\n\r\n",
        ];
        for input in crate::damage::damaged(&examples) {
            let mut buffer = BytesMut::from(&input[..]);
            while let Ok(Some(words)) = take(&mut buffer) {
                assert!(words.len() <= input.len());
            }
        }
    }

    #[test]
    fn malformed_or_oversized_requests_are_refused() {
        for (text, why) in [
            ("*x\r\n", "invalid multibulk length"),
            ("*99999\r\n", "invalid multibulk length"),
            ("*1\r\n:1\r\n", "expected '$', got ':'"),
            ("*1\r\n$-1\r\n", "invalid bulk length"),
            ("*1\r\n$99999999\r\n", "invalid bulk length"),
        ] {
            assert_eq!(read(text), Err(format!("ERR Protocol error: {why}")), "{text:?}");
        }
        let endless = "a".repeat(REQUEST_BYTES_MAX);
        assert!(read(&endless).expect_err("too long").contains("too big inline request"));
    }
}
