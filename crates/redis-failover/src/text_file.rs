//! Text files as editors, shells and web pages save them, and what is wrong with a file that is not text.

const NOT_UTF_8: &str = "this character is not UTF-8, which happens when a file is saved in a Windows code page (\"ANSI\"); save the \
                         file as UTF-8";
const DAMAGED_UTF_16: &str = "the file looks like UTF-16 and is damaged here; save it as UTF-8";

/// The first place where a file is not text, counted from 1, and the reason.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TextDecodeError {
    pub(crate) line: usize,
    pub(crate) column: usize,
    pub(crate) why: &'static str,
}

impl TextDecodeError {
    fn at_end_of(text: &str, why: &'static str) -> Self {
        let line = text.matches('\n').count() + 1;
        let column = text.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
        Self { line, column, why }
    }
}

/// The text of a file in UTF-8 or UTF-16, without a byte order mark. PowerShell and Notepad write UTF-16.
///
/// # Errors
/// The first place that is neither.
pub(crate) fn decode(bytes: &[u8]) -> Result<String, TextDecodeError> {
    // Text never begins with a zero character, so a zero byte means UTF-16.
    let text = match bytes {
        [0xFF, 0xFE, ..] | [1..=0x7F, 0, ..] => decode_utf16(bytes, u16::from_le_bytes)?,
        [0xFE, 0xFF, ..] | [0, 1..=0x7F, ..] => decode_utf16(bytes, u16::from_be_bytes)?,
        _ => match std::str::from_utf8(bytes) {
            Ok(text) => text.to_owned(),
            Err(error) => {
                let valid = String::from_utf8_lossy(&bytes[..error.valid_up_to()]);
                return Err(TextDecodeError::at_end_of(
                    valid.trim_start_matches('\u{FEFF}'),
                    NOT_UTF_8,
                ));
            }
        },
    };
    Ok(text.strip_prefix('\u{FEFF}').map(str::to_owned).unwrap_or(text))
}

fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, TextDecodeError> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(pairs.len());
    for letter in char::decode_utf16(pairs.iter().map(|pair| unit(*pair))) {
        match letter {
            Ok(letter) => text.push(letter),
            Err(_) => return Err(TextDecodeError::at_end_of(&text, DAMAGED_UTF_16)),
        }
    }
    if rest.is_empty() { Ok(text) } else { Err(TextDecodeError::at_end_of(&text, DAMAGED_UTF_16)) }
}

/// Finds a copy-and-paste mistake in a line of invalid TOML: a Markdown fence, or a character that only looks right.
/// Returns its byte offset and a message.
pub(crate) fn find_paste_mistake(line: &str) -> Option<(usize, String)> {
    if line.trim_start().starts_with("```") {
        let why = "this line marks the beginning or the end of an example in Markdown, and is not a setting; remove it";
        return Some((0, why.to_owned()));
    }
    let mut quote = None;
    line.split('#').next()?.char_indices().find_map(|(at, letter)| {
        match (quote, letter) {
            (Some(begun), _) => {
                quote = (letter != begun).then_some(begun);
                return None;
            }
            (None, '"' | '\'') => quote = Some(letter),
            (None, _) => {}
        }
        let (is, instead) = match letter {
            '\u{A0}' | '\u{2000}'..='\u{200A}' | '\u{202F}' | '\u{205F}' | '\u{3000}' => {
                ("a special space character from a web page", "an ordinary space")
            }
            '\u{200B}'..='\u{200F}' | '\u{2060}' | '\u{FEFF}' => {
                ("an invisible character", "nothing")
            }
            '“' | '”' | '„' | '«' | '»' => ("a typographic quotation mark", "\""),
            '‘' | '’' | '‚' => ("a typographic quotation mark", "'"),
            _ => return None,
        };
        Some((
            at,
            format!("{is} (U+{:04X}) is here; write {instead} in its place", u32::from(letter)),
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_the_same_however_it_was_saved() {
        let text = "a = 1\r\nname = \"käse 🧀\"\n";
        let marked = format!("\u{FEFF}{text}");
        let units = |text: &str| text.encode_utf16().collect::<Vec<u16>>();
        let little = |text| units(text).iter().flat_map(|unit| unit.to_le_bytes()).collect();
        let big = |text| units(text).iter().flat_map(|unit| unit.to_be_bytes()).collect();
        let saved: [Vec<u8>; 6] = [
            text.into(),
            marked.clone().into(),
            little(&marked),
            little(text),
            big(&marked),
            big(text),
        ];
        for bytes in &saved {
            assert_eq!(decode(bytes).as_deref(), Ok(text), "{bytes:?}");
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn invalid_encoding_is_reported_with_its_position() {
        let no_text = |line, column, why| Err(TextDecodeError { line, column, why });
        assert_eq!(decode(b"a = 1\n# k\xE4se"), no_text(2, 4, NOT_UTF_8));
        assert_eq!(decode(b"a\0=\0\n\0\0\xD8x\0"), no_text(2, 1, DAMAGED_UTF_16));
        assert_eq!(decode(b"a\0b"), no_text(1, 2, DAMAGED_UTF_16));
    }
}
