//! The patterns of Redis: `*`, `?`, `[abc]`, `[^a-c]`, and `\` before a literal character.

/// Whether the pattern matches the whole text. The time is at most proportional to the product of both lengths.
pub(crate) fn is_match(pattern: &[u8], text: &[u8]) -> bool {
    let (mut pattern, mut text) = (pattern, text);
    // The pattern and the text after the last star, to try again with a longer match.
    let mut star: Option<(&[u8], &[u8])> = None;
    loop {
        if let [b'*', rest @ ..] = pattern {
            star = Some((rest, text));
            pattern = rest;
            continue;
        }
        match (text.split_first(), match_byte(pattern, text.first().copied())) {
            (None, _) if pattern.is_empty() => return true,
            (Some((_, rest)), Some(behind)) => (pattern, text) = (behind, rest),
            (Some(_) | None, _) => match star {
                Some((behind, [_, longer @ ..])) => {
                    star = Some((behind, longer));
                    (pattern, text) = (behind, longer);
                }
                Some((_, [])) | None => return false,
            },
        }
    }
}

/// The rest of the pattern, if its first part matches the byte.
fn match_byte(pattern: &[u8], byte: Option<u8>) -> Option<&[u8]> {
    let byte = byte?;
    match pattern {
        [] => None,
        [b'?', rest @ ..] => Some(rest),
        [b'\\', own, rest @ ..] => (*own == byte).then_some(rest),
        [b'[', rest @ ..] => match_class(rest, byte),
        [own, rest @ ..] => (*own == byte).then_some(rest),
    }
}

fn match_class(inside: &[u8], byte: u8) -> Option<&[u8]> {
    let (wanted, mut rest) = match inside {
        [b'^', rest @ ..] => (false, rest),
        rest => (true, rest),
    };
    let mut found = false;
    loop {
        rest = match rest {
            // As in Redis, the end of the pattern closes the class.
            [] => return (found == wanted).then_some(rest),
            [b']', rest @ ..] => return (found == wanted).then_some(rest),
            [b'\\', own, rest @ ..] => {
                found |= *own == byte;
                rest
            }
            [from, b'-', to, rest @ ..] => {
                found |= (*from.min(to)..=*from.max(to)).contains(&byte);
                rest
            }
            [own, rest @ ..] => {
                found |= *own == byte;
                rest
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::is_match;

    #[test]
    fn patterns_are_those_of_redis() {
        for (pattern, text, fit) in [
            ("*", "", true),
            ("*", "+switch-master", true),
            ("+s*", "+slave", true),
            ("[-+]sdown", "-sdown", true),
            ("[-+]sdown", "sdown", false),
            ("a*b*c", "a-b-b-c", true),
            ("a*b*c", "a-b-b-", false),
            ("h?llo", "hello", true),
            ("h[^e]llo", "hello", false),
            ("h[a-f]llo", "hello", true),
            (r"a\*", "a*", true),
            (r"a\*", "ab", false),
            ("", "", true),
            ("", "a", false),
            ("a", "", false),
        ] {
            assert_eq!(is_match(pattern.as_bytes(), text.as_bytes()), fit, "{pattern:?} {text:?}");
        }
        let stars = "*a".repeat(50);
        assert!(!is_match(stars.as_bytes(), "a".repeat(49).as_bytes()));
    }
}
