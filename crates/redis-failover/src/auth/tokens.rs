//! A file with tokens: a line for each, with a name and the token.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use secrecy::{ExposeSecret as _, SecretString};
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

use crate::text_file;
use crate::watched_files::{Content, FileFault, Source};

/// Maximum length of a name in bytes, because it is shown in the history and the log.
const NAME_BYTES_MAX: usize = 64;

/// The setting that names a file, and the file.
#[derive(Debug)]
pub(super) struct TokenFile {
    pub(super) key: &'static str,
    pub(super) path: PathBuf,
}

/// Tokens that are valid. They are kept as digests, which are compared in constant time.
#[derive(Default)]
pub(super) struct Tokens(Vec<(Arc<str>, [u8; 32])>);

impl Tokens {
    /// The owner of a token. With `name`, only that owner is accepted.
    pub(super) fn owner(&self, name: Option<&str>, token: &[u8]) -> Option<Arc<str>> {
        let digest: [u8; 32] = Sha256::digest(token).into();
        let mut found = None;
        // All tokens are compared, so that the time does not show which one matched.
        for (owner, known) in &self.0 {
            if bool::from(known.ct_eq(&digest)) && name.is_none_or(|name| *name == **owner) {
                found = Some(owner);
            }
        }
        found.cloned()
    }
}

impl Source for TokenFile {
    type Made = Tokens;

    fn name(&self) -> &'static str {
        match self.key {
            "operate_tokens_file" => "tokens of operate_tokens_file",
            _ => "tokens of read_tokens_file",
        }
    }

    fn files(&self) -> Vec<(&'static str, &Path)> {
        vec![(self.key, &self.path)]
    }

    fn make(&self, files: &[Content]) -> Result<Tokens, FileFault> {
        let file = &files[0];
        let tokens = parse(&file.bytes).map_err(|why| file.fault(why))?;
        let digest = |(name, token): (String, SecretString)| {
            (name.into(), Sha256::digest(token.expose_secret()).into())
        };
        Ok(Tokens(tokens.into_iter().map(digest).collect()))
    }
}

/// The names and tokens in a file, at least one. An error continues a sentence about the file, and contains no token.
fn parse(bytes: &[u8]) -> Result<Vec<(String, SecretString)>, String> {
    let text =
        text_file::decode(bytes).map_err(|wrong| format!("line {}: {}", wrong.line, wrong.why))?;
    let mut tokens = Vec::new();
    for (at, line) in text.lines().enumerate() {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let fail = |why: &str| Err(format!("is wrong in line {}: {why}", at + 1));
        let words: Vec<&str> = line.split_whitespace().collect();
        let [name, token] = words[..] else {
            return fail("write a name and a token with a space between them, and nothing else");
        };
        if name.len() > NAME_BYTES_MAX || name.contains(|c: char| c == ':' || c.is_control()) {
            return fail("a name has no colon and at most 64 bytes");
        }
        tokens.push((name.to_owned(), SecretString::from(token)));
    }
    if tokens.is_empty() { Err("has no tokens".to_owned()) } else { Ok(tokens) }
}

/// The token to send to nodes: the first one in such a file, or its only word.
#[cfg(feature = "cli")]
pub(crate) fn first_token(path: &Path) -> Result<SecretString, String> {
    let shown = path.display();
    let secret = crate::config::read_password(path, "token")?;
    let mut words = secret.expose_secret().split_whitespace();
    if let (Some(token), None) = (words.next(), words.next()) {
        return Ok(SecretString::from(token));
    }
    let tokens =
        parse(secret.expose_secret().as_bytes()).map_err(|why| format!("{shown} {why}"))?;
    tokens
        .into_iter()
        .next()
        .map(|(_, token)| token)
        .ok_or_else(|| format!("{shown} has no tokens"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str) -> Result<Vec<String>, String> {
        Ok(parse(text.as_bytes())?.into_iter().map(|(name, _)| name).collect())
    }

    #[test]
    fn a_line_has_a_name_and_a_token() {
        let text = "\u{FEFF}# people\r\nalice  a1\r\n\r\n\tbob\tb2  \r\nalice a3";
        assert_eq!(names(text).expect("three"), ["alice", "bob", "alice"]);
        let tokens = Tokens(vec![("alice".into(), Sha256::digest("a1").into())]);
        assert_eq!(tokens.owner(None, b"a1").as_deref(), Some("alice"));
        assert_eq!(tokens.owner(Some("bob"), b"a1"), None);
        for (text, why) in [
            ("", "has no tokens"),
            ("# nobody", "has no tokens"),
            ("alice a1\nsecret-alone", "line 2"),
            ("alice a1 a2", "line 1"),
            ("a:b secret", "line 1"),
        ] {
            let error = names(text).expect_err(text);
            assert!(error.contains(why), "{error}");
            assert!(!error.contains("secret") && !error.contains("a1"), "{error}");
        }
    }

    #[test]
    fn damaged_files_are_read_or_refused() {
        for input in crate::damage::damaged(&[b"# people\nalice a1\r\nbob\tb2\n"]) {
            if let Ok(tokens) = parse(&input) {
                assert!(tokens.iter().all(|(name, _)| !name.is_empty() && !name.contains(':')));
            }
        }
    }

    #[test]
    fn commands_accept_a_tokens_file_or_a_file_with_only_a_token() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("token");
        for text in ["secret", "secret\n", "alice secret\nbob other\n", "# mine\nalice secret\n"] {
            std::fs::write(&path, text).expect("the directory is ours");
            assert_eq!(first_token(&path).expect(text).expose_secret(), "secret");
        }
        std::fs::write(&path, "a b c").expect("the directory is ours");
        assert!(first_token(&path).expect_err("three words").contains("line 1"));
    }
}
