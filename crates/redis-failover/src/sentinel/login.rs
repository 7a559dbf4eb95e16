//! How Sentinel clients log in: with a token and its name, with the read-only password from a file, or as a user of a
//! `sentinel.conf`.

use std::path::{Path, PathBuf};

use secrecy::ExposeSecret as _;
use sha2::{Digest as _, Sha256};

use crate::auth::{Access, Caller, Peer, Rights};
use crate::config::{SentinelUser, password_in};
use crate::watched_files::{Content, FileFault, Source, WatchedFiles};

/// The user of a client that names none.
pub(super) const DEFAULT_USER: &str = "default";

/// The accepted logins.
#[derive(Debug, Default)]
pub(crate) struct ClientLogins {
    file: Option<WatchedFiles<PasswordFile>>,
    /// If empty, only tokens and the password in the file are accepted.
    users: Vec<SentinelUser>,
    access: Access,
}

/// The file with the password of clients that only read.
#[derive(Debug)]
struct PasswordFile(PathBuf);

impl ClientLogins {
    /// Reads the file. If the file is unusable, no client can log in with its password.
    pub(crate) fn new(file: Option<PathBuf>, users: Vec<SentinelUser>, access: Access) -> Self {
        Self {
            file: file.map(|path| WatchedFiles::new_or_default(PasswordFile(path))),
            users,
            access,
        }
    }

    /// Whether the default user has a password.
    pub(super) fn has_password(&self) -> bool {
        let user = self.user(DEFAULT_USER.as_bytes());
        self.file.is_some() || user.is_some_and(|user| user.digests.is_some())
    }

    /// The rights of a connection that has not logged in.
    pub(super) fn anonymous_rights(&self, peer: Peer) -> Rights {
        match self.user(DEFAULT_USER.as_bytes()) {
            _ if self.has_password() => Rights::None,
            Some(user) => self.rights_of(user, peer),
            None => self.access.anonymous_rights(peer),
        }
    }

    /// Returns the authenticated caller; `None` if the login is refused.
    pub(super) async fn log_in(&self, peer: Peer, user: &[u8], password: &[u8]) -> Option<Caller> {
        let name = std::str::from_utf8(user).ok()?;
        if let Some(caller) = self.access.log_in(Some(name), password).await {
            return Some(caller);
        }
        if self.access.lacks_certificate(peer) {
            return None;
        }
        // Digests are compared, so that the time does not tell how much of a password is right.
        let digest: [u8; 32] = Sha256::digest(password).into();
        let rights = if let Some(file) = &self.file {
            let is_right = *file.current().await == Some(digest);
            (name == DEFAULT_USER && is_right).then_some(Rights::Read)?
        } else if self.users.is_empty() {
            // As a server without a password does.
            let rights = self.access.anonymous_rights(peer);
            (name == DEFAULT_USER && rights > Rights::None).then_some(rights)?
        } else {
            let user = self.user(user)?;
            let is_right = user.digests.as_ref().is_none_or(|known| known.contains(&digest));
            is_right.then(|| self.rights_of(user, peer))?
        };
        Some(Caller { name: name.into(), rights })
    }

    /// Anyone can log in as a user without a password, so such a user gets at most the rights of an anonymous client.
    fn rights_of(&self, user: &SentinelUser, peer: Peer) -> Rights {
        let rights = if user.may_change { Rights::All } else { Rights::Read };
        if user.digests.is_some() { rights } else { rights.min(self.access.anonymous_rights(peer)) }
    }

    fn user(&self, name: &[u8]) -> Option<&SentinelUser> {
        self.users.iter().find(|user| user.name.as_bytes() == name)
    }
}

impl Source for PasswordFile {
    /// The digest of the password.
    type Made = Option<[u8; 32]>;

    fn name(&self) -> &'static str {
        "passwords of Sentinel clients"
    }

    fn files(&self) -> Vec<(&'static str, &Path)> {
        vec![("sentinel_password_file", &self.0)]
    }

    fn make(&self, files: &[Content]) -> Result<Self::Made, FileFault> {
        let password = password_in(&files[0].bytes).map_err(|why| files[0].fault(why))?;
        Ok(Some(Sha256::digest(password.expose_secret()).into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn clients_with_the_password_of_the_file_may_read() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("password");
        std::fs::write(&path, "first\n").expect("the directory is ours");
        let logins = ClientLogins::new(Some(path), Vec::new(), Access::default());
        assert_eq!(logins.anonymous_rights(Peer::OF_HOST), Rights::None);
        for (name, password, rights) in [
            ("default", "first", Some(Rights::Read)),
            ("default", "second", None),
            ("default", "", None),
            ("nobody", "first", None),
        ] {
            let caller = logins.log_in(Peer::OF_HOST, name.as_bytes(), password.as_bytes()).await;
            assert_eq!(caller.map(|caller| caller.rights), rights, "{name} {password}");
        }
        let missing = ClientLogins::new(Some(dir.path().join("no")), Vec::new(), Access::default());
        assert!(missing.log_in(Peer::OF_HOST, b"default", b"").await.is_none());
        assert_eq!(ClientLogins::default().anonymous_rights(Peer::OF_HOST), Rights::All);
    }

    #[tokio::test(flavor = "current_thread")]
    async fn users_have_their_own_passwords_and_rights() {
        let user = |name: &str, password: Option<&str>, may_change| SentinelUser {
            name: name.to_owned(),
            digests: password.map(|password| vec![Sha256::digest(password).into()]),
            may_change,
        };
        let users = vec![user("default", Some("a"), true), user("app", Some("b"), false)];
        let logins = ClientLogins::new(None, users, Access::default());
        assert!(logins.has_password());
        for (name, password, rights) in [
            ("default", "a", Some(Rights::All)),
            ("app", "b", Some(Rights::Read)),
            ("app", "a", None),
            ("nobody", "a", None),
        ] {
            let caller = logins.log_in(Peer::OF_HOST, name.as_bytes(), password.as_bytes()).await;
            assert_eq!(caller.map(|caller| caller.rights), rights, "{name} {password}");
        }
        let logins = ClientLogins::new(None, vec![user("default", None, false)], Access::default());
        assert!(!logins.has_password());
        assert_eq!(logins.anonymous_rights(Peer::OF_HOST), Rights::Read);
    }
}
