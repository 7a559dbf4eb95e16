//! Logs in to servers, also while their password is being changed.
//!
//! Servers are changed one by one, and the file with the password before or after them. So after a refusal the file is
//! read again, and its password and the previous one are tried in turn, each on a new connection. The same applies to
//! passwords in the configuration, which can be read again.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use arc_swap::ArcSwap;
use failover_core::node::GroupName;
use secrecy::{ExposeSecret, SecretString};

use crate::config::{Credentials, read_password};
use crate::mutex::lock;
use crate::tls::{Tls, TlsSession};

/// Maximum time to read the file. If the disk hangs, the server must still be monitored.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// How many passwords a single connection tries after its first: the newest, the same without spaces, and the previous one.
pub(super) const OTHER_PASSWORDS_MAX: usize = 3;

/// The logins of all groups. Clones share them, also after a change.
#[derive(Clone, Debug, Default)]
pub(crate) struct Logins(Arc<ArcSwap<LoginsByGroup>>);

/// The logins by group.
#[derive(Debug, Default)]
pub(crate) struct LoginsByGroup {
    pub(crate) default: Login,
    pub(crate) by_group: BTreeMap<GroupName, Login>,
}

impl Logins {
    pub(crate) fn new(logins: LoginsByGroup) -> Self {
        Self(Arc::new(ArcSwap::from_pointee(logins)))
    }

    /// The login for servers without a group.
    pub(crate) fn default_login(&self) -> Login {
        self.0.load().default.clone()
    }

    /// The login for the servers of a group.
    pub(crate) fn of(&self, group: &GroupName) -> Login {
        let logins = self.0.load();
        logins.by_group.get(group).unwrap_or(&logins.default).clone()
    }

    /// How the servers of one group are encrypted; `None`: not at all.
    pub(crate) fn tls_of(&self, group: &GroupName) -> Option<Tls> {
        let logins = self.0.load();
        logins.by_group.get(group).unwrap_or(&logins.default).tls().cloned()
    }

    /// Replaces the groups and passwords. Connected servers use a new password only after they refuse the old one.
    pub(crate) fn replace(&self, mut logins: LoginsByGroup) {
        let before = self.0.load();
        logins.default.share_passwords_with(&before.default);
        for (group, login) in &mut logins.by_group {
            if let Some(before) = before.by_group.get(group) {
                login.share_passwords_with(before);
            }
        }
        self.0.store(Arc::new(logins));
    }
}

/// The login for a server. Clones share the passwords.
#[derive(Clone, Debug, Default)]
pub(crate) struct Login {
    pub(crate) user: Option<String>,
    /// The password for the next connection.
    pub(crate) password: Option<SecretString>,
    passwords: Arc<Passwords>,
    tls: Option<Tls>,
    /// If TLS is optional: whether the next connection goes without it, and whether the last one worked.
    is_plain: bool,
    last_worked: bool,
}

/// The known passwords, and the file with the newest one if there is one.
#[derive(Debug, Default)]
struct Passwords {
    file: Option<PathBuf>,
    known: Mutex<RecentPasswords>,
}

/// The last two passwords, and the last logged problem with the file.
#[derive(Debug, Default)]
struct RecentPasswords {
    newest: Option<SecretString>,
    previous: Option<SecretString>,
    problem: Option<String>,
    /// Whether a probable space or newline around the password was logged.
    has_logged_spaces: bool,
}

impl TryFrom<&Credentials> for Login {
    type Error = String;

    fn try_from(credentials: &Credentials) -> Result<Self, String> {
        let Credentials { user, password, password_file, tls } = credentials.clone();
        let tls = tls.map(|tls| Tls::new(&tls)).transpose().map_err(|fault| fault.message)?;
        let known =
            Mutex::new(RecentPasswords { newest: password.clone(), ..RecentPasswords::default() });
        let passwords = Arc::new(Passwords { file: password_file, known });
        Ok(Self { user, password, passwords, tls, is_plain: false, last_worked: false })
    }
}

impl Login {
    /// How servers are encrypted; `None`: not at all.
    pub(super) fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    /// Starts TLS on a connection to the server at `host`, if it is to be encrypted.
    pub(super) fn encrypt(&self, host: &str) -> Result<Option<TlsSession>, String> {
        let tls = self.tls.as_ref().filter(|_| !self.is_plain);
        tls.map(|tls| tls.begin(host)).transpose()
    }

    /// Notes whether a new connection worked. If TLS is optional, the second failure in a row changes between TLS and
    /// plain connections. The first one may only mean that the server has died.
    pub(super) fn record_attempt(&mut self, worked: bool) {
        self.is_plain ^= !worked && !self.last_worked && self.is_tls_optional();
        self.last_worked = worked;
    }

    /// Makes the next connection a plain one, if TLS is optional.
    pub(super) fn skip_optional_tls(&mut self) {
        self.is_plain = self.is_tls_optional();
    }

    /// Whether TLS is optional for this server.
    pub(super) fn is_tls_optional(&self) -> bool {
        self.tls.as_ref().is_some_and(Tls::is_optional)
    }

    /// Chooses the password for the next connection after a refusal. Returns whether it is a different one.
    pub(super) async fn switch_password(&mut self) -> bool {
        let (passwords, refused) = (Arc::clone(&self.passwords), self.password.clone());
        let read = tokio::task::spawn_blocking(move || passwords.next_after(refused.as_ref()));
        let Ok(Ok(next)) = tokio::time::timeout(READ_TIMEOUT, read).await else { return false };
        let is_another = !is_same(next.as_ref(), self.password.as_ref());
        self.password = next;
        is_another
    }

    /// The same login with the password that its file has now.
    pub(crate) async fn with_newest_password(mut self) -> Self {
        let last = self.password.take();
        if !self.switch_password().await {
            self.password = last;
        }
        self
    }

    /// Shares the passwords with an older login of the same user and file. The clones of that one receive the new password.
    pub(super) fn share_passwords_with(&mut self, before: &Self) {
        if self.user != before.user || self.passwords.file != before.passwords.file {
            return;
        }
        // The file is read after each refusal, so the shared passwords may be newer than the one that was loaded.
        if self.passwords.file.is_none() {
            before.passwords.set_newest(self.password.clone());
        }
        self.passwords = Arc::clone(&before.passwords);
    }

    /// Changes to the configured login, unless that is this one with at most another password.
    pub(super) fn follow(&mut self, configured: Self) {
        if !Arc::ptr_eq(&self.passwords, &configured.passwords) {
            *self = configured;
        }
    }
}

impl Passwords {
    /// Stores the newest password.
    fn set_newest(&self, password: Option<SecretString>) {
        let mut known = self.known();
        if !is_same(known.newest.as_ref(), password.as_ref()) {
            known.previous = std::mem::replace(&mut known.newest, password);
        }
    }

    /// The password to try after this one was refused: the newest one, or else the previous one.
    fn next_after(&self, refused: Option<&SecretString>) -> Option<SecretString> {
        if let Some(file) = &self.file {
            self.read(file);
        }
        let mut known = self.known();
        let bare = known.newest.as_ref().filter(|_| self.file.is_some()).and_then(without_spaces);
        let mut next =
            [known.newest.clone(), bare.clone(), known.previous.clone()].into_iter().flatten();
        let newest = next.clone().next();
        next.find(|password| is_same(Some(password), refused));
        let next = next.next().or(newest);
        if let Some(file) = &self.file
            && bare.is_some()
            && is_same(next.as_ref(), bare.as_ref())
            && !known.has_logged_spaces
        {
            known.has_logged_spaces = true;
            tracing::warn!(
                "a server refuses the password in {}, which begins or ends with spaces or empty lines; trying it without them",
                file.display()
            );
        }
        next
    }

    /// Reads the password file.
    fn read(&self, file: &Path) {
        match read_password(file, "password") {
            Ok(password) => {
                self.known().problem = None;
                self.set_newest(Some(password));
            }
            Err(problem) => {
                let mut known = self.known();
                if known.problem.as_ref() != Some(&problem) {
                    tracing::warn!("{problem}; using its last password");
                    known.problem = Some(problem);
                }
            }
        }
    }

    fn known(&self) -> MutexGuard<'_, RecentPasswords> {
        lock(&self.known)
    }
}

/// A password without the spaces around it. Few passwords have spaces there, but many files do.
fn without_spaces(password: &SecretString) -> Option<SecretString> {
    let password = password.expose_secret();
    let bare = password.trim();
    (bare != password && !bare.is_empty()).then(|| SecretString::from(bare))
}

fn is_same(one: Option<&SecretString>, other: Option<&SecretString>) -> bool {
    one.map(ExposeSecret::expose_secret) == other.map(ExposeSecret::expose_secret)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[tokio::test]
    async fn a_refused_login_tries_the_password_that_was_configured_since() {
        let login = |password: &str| {
            let password = Some(SecretString::from(password));
            Login::try_from(&Credentials { password, ..Credentials::default() }).expect("no TLS")
        };
        let mut connected = login("old");
        assert!(!connected.switch_password().await, "there is no other one");
        let mut newer = login("new");
        newer.share_passwords_with(&connected);
        for next in ["new", "old", "new"] {
            assert!(connected.switch_password().await);
            assert!(is_same(connected.password.as_ref(), Some(&SecretString::from(next))));
        }
        assert!(newer.switch_password().await, "a server that still has the old one");
    }

    #[tokio::test]
    async fn a_refused_login_tries_what_the_file_says_now_and_what_it_said_before() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("password");
        let credentials = Credentials {
            password: Some("old".into()),
            password_file: Some(path.clone()),
            ..Credentials::default()
        };
        let mut login = Login::try_from(&credentials).expect("it has no TLS");
        let mut another = login.clone();
        let mut tried = Vec::new();
        // Nothing at first, then the new one, and in the end an editor that has emptied the file.
        for text in [None, Some("new\n"), Some("new\n"), Some("new\n"), Some("")] {
            if let Some(text) = text {
                fs::write(&path, text).expect("the directory is ours");
            }
            login.switch_password().await;
            tried.push(login.password.clone().expect("there is one").expose_secret().to_owned());
        }
        assert_eq!(tried, ["old", "new", "old", "new", "old"]);
        another.switch_password().await;
        assert!(is_same(another.password.as_ref(), Some(&"new".into())));
    }

    #[tokio::test]
    async fn a_password_with_trailing_whitespace_is_also_tried_without_it() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("password");
        fs::write(&path, "secret \n\n").expect("the directory is ours");
        let password = read_password(&path, "password").expect("there is one");
        let credentials = Credentials {
            password: Some(password),
            password_file: Some(path),
            ..Credentials::default()
        };
        let mut login = Login::try_from(&credentials).expect("it has no TLS");
        let mut tried = Vec::new();
        for _ in 0..3 {
            let password = login.password.clone().expect("there is one");
            tried.push(password.expose_secret().to_owned());
            login.switch_password().await;
        }
        assert_eq!(tried, ["secret \n", "secret", "secret \n"]);
    }

    #[test]
    fn a_reload_does_not_make_an_old_password_of_the_file_the_newest() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let loaded = |password: &str| {
            let (password, password_file) = (Some(password.into()), Some(file.path().to_owned()));
            let credentials = Credentials { password, password_file, ..Credentials::default() };
            Login::try_from(&credentials).expect("it has no TLS")
        };
        let next_after = |login: &Login, in_file: &str, refused: &str| {
            fs::write(&file, in_file).expect("the file is ours");
            let next = login.passwords.next_after(Some(&refused.into()));
            next.expect("a password").expose_secret().to_owned()
        };
        let first = loaded("a");
        assert_eq!(next_after(&first, "b", "a"), "b");
        // A reload that adds a group applies the settings of the last load first.
        let (mut early, mut last) = (loaded("a"), loaded("c"));
        early.share_passwords_with(&first);
        last.share_passwords_with(&early);
        assert_eq!(next_after(&last, "c", "c"), "b");
    }
}
