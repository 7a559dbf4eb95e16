//! The lines of a `sentinel.conf`, with the quotes, escapes and includes of Redis.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::config::{ConfigError, Origin};
use crate::glob::is_match;
use crate::text_file::{self, TextDecodeError};

/// Maximum length of one file. A Sentinel writes a few lines for each group.
const FILE_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Maximum depth of `include`, which stops a file that includes itself.
const INCLUDES_MAX: usize = 16;

/// A word of a line, without its quotes.
#[derive(Clone)]
pub(super) struct Word {
    pub(super) text: String,
    pub(super) at: Origin,
}

/// A directive with its arguments, which may be passwords.
pub(super) struct DirectiveLine {
    pub(super) name: Word,
    pub(super) args: Vec<Word>,
}

/// All lines of the file and of the files that it includes, and the directory that it chooses with `dir`.
#[derive(Default)]
pub(super) struct Lines {
    pub(super) lines: Vec<DirectiveLine>,
    pub(super) dir: Option<PathBuf>,
}

impl Lines {
    /// Reads a file. `include` is expanded in place, relative to the last `dir`, as Redis does.
    pub(super) fn read(path: &Path) -> Result<Self, ConfigError> {
        let mut lines = Self::default();
        let text = read_bytes(path)
            .map_err(|error| ConfigError::Unreadable { path: path.to_owned(), error })?;
        lines.add(path, &text, 0)?;
        Ok(lines)
    }

    /// Splits a text into lines and words; `path` is its name in messages.
    pub(super) fn add(
        &mut self,
        path: &Path,
        bytes: &[u8],
        depth: usize,
    ) -> Result<(), ConfigError> {
        let path: Arc<Path> = path.into();
        let mut text = decode(&path, bytes)?;
        // Some editors end lines with a carriage return alone.
        if !text.contains('\n') {
            text = text.replace('\r', "\n");
        }
        for (index, line) in text.lines().enumerate() {
            let Some(line) = split(&path, index + 1, line)? else { continue };
            match (line.name.text.as_str(), line.args.as_slice()) {
                ("include", [file]) => self.include(file, depth)?,
                // Users may be in a file of their own.
                ("aclfile", [file]) if !file.text.is_empty() => self.include(file, depth)?,
                ("dir", [dir]) => self.dir = Some(self.under_dir(&dir.text)),
                ("include" | "dir", _) => {
                    return Err(line.name.at.error(format!("{} takes one path", line.name.text)));
                }
                _ => self.lines.push(line),
            }
        }
        Ok(())
    }

    fn include(&mut self, file: &Word, depth: usize) -> Result<(), ConfigError> {
        if depth >= INCLUDES_MAX {
            let why = format!("files include each other more than {INCLUDES_MAX} times");
            return Err(file.at.error(why));
        }
        let path = self.under_dir(&file.text);
        let fail =
            |error: io::Error| file.at.error(format!("{} cannot be read: {error}", path.display()));
        for path in matching(&path).map_err(fail)? {
            let text = read_bytes(&path).map_err(fail)?;
            self.add(&path, &text, depth + 1)?;
        }
        Ok(())
    }

    /// Resolves a path relative to `dir`, as Redis does.
    pub(super) fn under_dir(&self, path: &str) -> PathBuf {
        self.dir.as_ref().map_or_else(|| path.into(), |dir| dir.join(path))
    }
}

fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    match bytes.len() as u64 > FILE_BYTES_MAX {
        true => Err(io::Error::other("it is longer than 64 MiB")),
        false => Ok(bytes),
    }
}

/// The files of a pattern such as `conf.d/*.conf` in the order of their names, or the one file.
fn matching(path: &Path) -> io::Result<Vec<PathBuf>> {
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    if !name.contains(['*', '?', '[']) {
        return Ok(vec![path.to_owned()]);
    }
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let is_hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
        if !is_hidden && is_match(name.as_bytes(), entry.file_name().as_encoded_bytes()) {
            found.push(entry.path());
        }
    }
    found.sort();
    Ok(found)
}

/// Redis does not look at the encoding of a comment, so a comment in a Windows code page is no reason to stop.
fn decode(path: &Arc<Path>, bytes: &[u8]) -> Result<String, ConfigError> {
    let refuse = |TextDecodeError { line, column, why }| {
        Err(Origin::File { path: Arc::clone(path), line, column }.error(why))
    };
    match text_file::decode(bytes) {
        Ok(text) => Ok(text),
        Err(no_text) if std::str::from_utf8(bytes).is_ok() || bytes.contains(&0) => refuse(no_text),
        Err(_) => {
            let is_comment = |line: &&[u8]| line.trim_ascii_start().starts_with(b"#");
            let lines = bytes.split(|byte| *byte == b'\n');
            let bare = |line: &[u8]| if is_comment(&line) { b"#".to_vec() } else { line.to_vec() };
            let lines: Vec<Vec<u8>> = lines.map(bare).collect();
            text_file::decode(&lines.join(&b'\n')).or_else(refuse)
        }
    }
}

/// A line as words; `None` for a comment or an empty line.
fn split(path: &Arc<Path>, line: usize, text: &str) -> Result<Option<DirectiveLine>, ConfigError> {
    if text.trim().is_empty() || text.trim_start().starts_with('#') {
        return Ok(None);
    }
    let origin = |byte: usize| {
        let column = text[..byte].chars().count() + 1;
        Origin::File { path: Arc::clone(path), line, column }
    };
    let mut words = words(text)
        .map_err(|(at, why)| origin(at).error(why))?
        .into_iter()
        .map(|(at, text)| Word { text, at: origin(at) });
    let Some(mut name) = words.next() else { return Ok(None) };
    name.text.make_ascii_lowercase();
    // A character that only looks like a space makes one long word, which is not a valid directive.
    if let Some((at, why)) = text_file::find_paste_mistake(text).filter(|_| !name.text.is_ascii()) {
        return Err(origin(at).error(why));
    }
    Ok(Some(DirectiveLine { name, args: words.collect() }))
}

type LineError = (usize, &'static str);

/// The words of a line and where they begin, split as Redis does.
fn words(text: &str) -> Result<Vec<(usize, String)>, LineError> {
    let is_space = |byte: u8| byte.is_ascii_whitespace() || byte == 0x0B;
    let bytes = text.as_bytes();
    let (mut words, mut at) = (Vec::new(), 0);
    loop {
        while bytes.get(at).is_some_and(|byte| is_space(*byte)) {
            at += 1;
        }
        if at == bytes.len() {
            return Ok(words);
        }
        let (begin, mut word) = (at, Vec::new());
        while let Some(byte) = bytes.get(at).copied().filter(|byte| !is_space(*byte)) {
            at += 1;
            if byte == b'"' || byte == b'\'' {
                at = quoted(bytes, at, &mut word)
                    .ok_or((begin, "this quotation mark is not closed"))?;
                if bytes.get(at).is_some_and(|byte| !is_space(*byte)) {
                    return Err((at, "a space is missing after the quotation mark"));
                }
            } else {
                word.push(byte);
            }
        }
        let word = String::from_utf8(word).map_err(|_| (begin, "this text is not UTF-8"))?;
        words.push((begin, word));
    }
}

/// Reads up to the end of a quoted text that begins at `at`, and returns the position after it.
fn quoted(bytes: &[u8], mut at: usize, word: &mut Vec<u8>) -> Option<usize> {
    let quote = bytes[at - 1];
    loop {
        let byte = *bytes.get(at)?;
        at += 1;
        if byte == quote {
            return Some(at);
        }
        let escaped = bytes.get(at).copied().filter(|_| byte == b'\\');
        let hex = || {
            let digits = std::str::from_utf8(bytes.get(at + 1..at + 3)?).ok()?;
            let is_hex = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
            u8::from_str_radix(digits, 16).ok().filter(|_| is_hex)
        };
        match (quote, escaped) {
            (b'"', Some(letter)) => {
                let hex = hex().filter(|_| letter == b'x');
                at += if hex.is_some() { 3 } else { 1 };
                word.push(hex.unwrap_or(match letter {
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    b'b' => 8,
                    b'a' => 7,
                    other => other,
                }));
            }
            (_, Some(b'\'')) => {
                word.push(b'\'');
                at += 1;
            }
            _ => word.push(byte),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split_words(text: &str) -> Vec<String> {
        words(text).expect(text).into_iter().map(|(_, word)| word).collect()
    }

    #[test]
    fn words_are_split_as_redis_splits_them() {
        for (text, expected) in [
            ("port 26379", vec!["port", "26379"]),
            ("  a\t b  ", vec!["a", "b"]),
            (r#"requirepass "a b\"c\n\x41""#, vec!["requirepass", "a b\"c\nA"]),
            (r"requirepass 'a \' \n'", vec!["requirepass", r"a ' \n"]),
            (r#"a "" b\c"#, vec!["a", "", r"b\c"]),
            (r#"a "\xZZ""#, vec!["a", "xZZ"]),
            ("a \"käse\"", vec!["a", "käse"]),
        ] {
            assert_eq!(split_words(text), expected, "{text}");
        }
        assert_eq!(words("a \"b"), Err((2, "this quotation mark is not closed")));
        assert_eq!(words("a \"b\"c"), Err((5, "a space is missing after the quotation mark")));
        assert_eq!(words("a \"\\xFF\""), Err((2, "this text is not UTF-8")));
    }

    #[test]
    fn files_are_included_in_place_and_relative_to_dir() {
        let dir = tempfile::tempdir().expect("a directory");
        let write = |name: &str, text: &[u8]| {
            std::fs::write(dir.path().join(name), text).expect("the directory is ours");
        };
        write("a.inc", b"port 1\n");
        write("b.inc", b"# Pr\xFCfung\r\nport 2\r\n");
        write(
            "all.conf",
            format!("dir {}\ninclude *.inc\nPort 3\n", dir.path().display()).as_bytes(),
        );
        let read =
            Lines::read(&dir.path().join("all.conf")).unwrap_or_else(|error| panic!("{error}"));
        let ports: Vec<_> = read.lines.iter().map(|line| line.args[0].text.as_str()).collect();
        assert_eq!(ports, ["1", "2", "3"]);
        assert_eq!(read.lines[2].name.text, "port");

        write("mac.conf", b"# By hand\rport 4\rport 5");
        let read = Lines::read(&dir.path().join("mac.conf"));
        assert_eq!(read.unwrap_or_else(|error| panic!("{error}")).lines.len(), 2);

        write("loop.conf", format!("include {}/loop.conf", dir.path().display()).as_bytes());
        let error = Lines::read(&dir.path().join("loop.conf")).err().expect("it never ends");
        assert!(error.to_string().contains("loop.conf:1:9: files include each other"), "{error}");
        write("none.conf", b"port 1\ninclude /no/such/file\n");
        let error = Lines::read(&dir.path().join("none.conf")).err().expect("there is none");
        assert!(error.to_string().contains("none.conf:2:9: /no/such/file cannot be"), "{error}");
    }
}
