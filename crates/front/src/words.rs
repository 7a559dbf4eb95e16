//! Parses and encodes complete requests, and adjusts the timeouts of blocking requests.

use std::time::Duration;

use memchr::memchr;

/// The words of a complete request in the array form; `None` for an inline request.
pub(crate) fn words(request: &[u8]) -> Option<Vec<&[u8]>> {
    let (count, mut rest) = word_count(request)?;
    let mut words = Vec::with_capacity(count.min(16));
    for _ in 0..count {
        words.push(take_word(&mut rest)?);
    }
    Some(words)
}

/// The name of a request in the array form, and the number of its arguments, which are not parsed.
pub(crate) fn name_and_argument_count(request: &[u8]) -> Option<(&[u8], usize)> {
    let (count, mut rest) = word_count(request)?;
    Some((take_word(&mut rest)?, count.checked_sub(1)?))
}

/// The number of words of a request, and the bytes from its first word on.
fn word_count(request: &[u8]) -> Option<(usize, &[u8])> {
    let mut rest = request;
    loop {
        let (line, after) = line(rest)?;
        rest = after;
        match line {
            // Servers skip empty lines and empty requests.
            [] | [b'*', b'0'] | [b'*', b'-', ..] => {}
            [b'*', digits @ ..] => return Some((number(digits)?, rest)),
            _ => return None,
        }
    }
}

fn take_word<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (header, after) = line(rest)?;
    let bytes = number(header.strip_prefix(b"$")?)?;
    *rest = after.get(bytes + 2..)?;
    after.get(..bytes)
}

/// Returns the first line without its line ending, and the remaining bytes.
pub(crate) fn line(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let end = line_end(bytes)?;
    let line = &bytes[..end];
    Some((line.strip_suffix(b"\r").unwrap_or(line), &bytes[end + 1..]))
}

/// The position of the first line feed.
#[inline]
pub(crate) fn line_end(bytes: &[u8]) -> Option<usize> {
    // Nearly all lines are headers of a few bytes, which end before a vectorised search has begun.
    let is_end = |byte: &u8| *byte == b'\n';
    bytes.iter().take(8).position(is_end).or_else(|| memchr(b'\n', bytes))
}

/// A length or a count.
pub(crate) fn number(digits: &[u8]) -> Option<usize> {
    if digits.is_empty() || digits.len() > 10 {
        return None;
    }
    digits.iter().try_fold(0_usize, |sum, digit| {
        digit.is_ascii_digit().then(|| sum * 10 + usize::from(digit - b'0'))
    })
}

/// Encodes a request as an array of bulk strings.
pub(crate) fn encode_request(words: &[&[u8]]) -> Vec<u8> {
    let mut out = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        out.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
    out
}

/// The position of the option `BLOCK` in `XREAD` or `XREADGROUP`. A group, a consumer or a stream may have that name, too.
pub(crate) fn block_option(words: &[&[u8]]) -> Option<usize> {
    let mut at = 1;
    loop {
        let is = |option: &[u8]| Some(words.get(at)?.eq_ignore_ascii_case(option));
        if is(b"BLOCK")? {
            return Some(at);
        } else if is(b"STREAMS")? {
            return None;
        }
        at += if is(b"GROUP")? { 3 } else { 1 };
    }
}

/// The same request with its timeout reduced by `waited`; `None` if it has no timeout.
pub(crate) fn with_reduced_timeout(whole: &[u8], waited: Duration) -> Option<Vec<u8>> {
    let mut words = words(whole)?;
    let name = words.first()?.to_ascii_uppercase();
    let (at, is_ms) = match name.as_slice() {
        b"XREAD" | b"XREADGROUP" => (1 + block_option(&words)?, true),
        b"BLMPOP" | b"BZMPOP" => (1, false),
        b"WAIT" | b"WAITAOF" => (words.len() - 1, true),
        _ => (words.len() - 1, false),
    };
    let given: f64 = std::str::from_utf8(words.get(at)?).ok()?.parse().ok()?;
    if !given.is_finite() || given <= 0.0 {
        // The request blocks indefinitely.
        return None;
    }
    let unit = if is_ms { 1000.0 } else { 1.0 };
    let left = (given - waited.as_secs_f64() * unit).max(0.001 * unit);
    let left = if is_ms { format!("{}", left.ceil()) } else { format!("{left:.3}") };
    words[at] = left.as_bytes();
    Some(encode_request(&words))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_read_as_it_was_written() {
        let written = encode_request(&[b"SET", b"a\r\nb", b""]);
        assert_eq!(written, b"*3\r\n$3\r\nSET\r\n$4\r\na\r\nb\r\n$0\r\n\r\n");
        assert_eq!(words(&written), Some(vec![&b"SET"[..], b"a\r\nb", b""]));
        assert_eq!(
            words(&[b"\r\n*0\r\n", &written[..]].concat()).map(|words| words.len()),
            Some(3)
        );
        assert_eq!(words(b"PING\r\n"), None);
        assert_eq!(words(&written[..20]), None);
    }

    #[test]
    fn a_repeated_blocking_command_gets_the_rest_of_its_timeout() {
        for (before, after) in [
            ("BLPOP a b 5", Some("BLPOP a b 3.500")),
            ("BLMPOP 2.5 1 a LEFT", Some("BLMPOP 1.000 1 a LEFT")),
            ("BLPOP a 1", Some("BLPOP a 0.001")),
            ("BLPOP a 0", None),
            ("WAIT 1 5000", Some("WAIT 1 3500")),
            ("WAITAOF 1 0 1000", Some("WAITAOF 1 0 1")),
            ("XREAD BLOCK 2000 STREAMS a 0", Some("XREAD BLOCK 500 STREAMS a 0")),
            ("XREAD BLOCK 0 STREAMS a 0", None),
            ("XREAD STREAMS block 1700000000000", None),
            (
                "XREADGROUP GROUP block 7 BLOCK 5000 STREAMS a >",
                Some("XREADGROUP GROUP block 7 BLOCK 3500 STREAMS a >"),
            ),
        ] {
            let written = |text: &str| {
                encode_request(&text.split(' ').map(str::as_bytes).collect::<Vec<_>>())
            };
            let got = with_reduced_timeout(&written(before), Duration::from_millis(1500));
            assert_eq!(got, after.map(written), "{before}");
        }
    }
}
