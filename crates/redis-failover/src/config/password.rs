//! Passwords and secrets, which are given as text or in a file of their own.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use secrecy::SecretString;

use super::{ConfigError, Origin};
use crate::text_file;

/// Maximum length of a password file in bytes.
const PASSWORD_FILE_BYTES_MAX: u64 = 64 * 1024;

#[derive(Clone, Default)]
pub(crate) enum Password {
    #[default]
    None,
    Text(SecretString),
    File(PathBuf),
}

impl Password {
    /// The password itself, or the one in the file. `what` is its name in errors.
    pub(crate) fn read(
        &self,
        what: &str,
        origin: Option<&Origin>,
    ) -> Result<Option<SecretString>, ConfigError> {
        match self {
            Self::None => Ok(None),
            Self::Text(text) => Ok(Some(text.clone())),
            Self::File(path) => {
                read_password(path, what).map(Some).map_err(|message| match origin {
                    Some(origin) => origin.error(message),
                    None => ConfigError::Invalid(message),
                })
            }
        }
    }
}

/// Reads a file that contains only a password. `what` is its name in errors.
pub(crate) fn read_password(path: &Path, what: &str) -> Result<SecretString, String> {
    let fail = |why: &str| format!("the {what} file {} {why}", path.display());
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(PASSWORD_FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|error| fail(&format!("cannot be read: {error}")))?;
    password_in(&bytes).map_err(fail)
}

/// The password in the content of such a file. An error continues a sentence about the file.
pub(crate) fn password_in(bytes: &[u8]) -> Result<SecretString, &'static str> {
    if bytes.len() as u64 > PASSWORD_FILE_BYTES_MAX {
        return Err("is longer than 64 KiB");
    }
    let text = text_file::decode(bytes).map_err(|_| "is not UTF-8")?;
    // Editors and `echo` end a file with a newline that is no part of the password.
    let line = text.strip_suffix('\n').map(|line| line.strip_suffix('\r').unwrap_or(line));
    match line.unwrap_or(&text) {
        "" => Err("is empty"),
        password => Ok(SecretString::from(password)),
    }
}
