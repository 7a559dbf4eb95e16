//! Opens the file of the store, or explains why that is not possible.
//!
//! Only a directory that never had a store counts as new. Everything else that cannot be read is an error, because a
//! member that forgot its vote could elect a second leader.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use failover_core::addr::Addr;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::CachedContent;
use super::file::{StoreContent, StoreFile, ValueName, sync_dir};
use crate::broker::raft::types::{LogEntry, MemberId, random};

const STORE_FILE: &str = "record.log";
/// This file shows that there was a store, if the store itself is lost.
const MARKER_FILE: &str = "node.json";
/// Locked by the process that uses the store.
const LOCK_FILE: &str = "lock";

/// Why the store cannot be opened, and what to do about it: a sentence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OpenError(String);

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for OpenError {}

/// The identity of the store's owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Meta {
    /// The number of this member in its cluster.
    pub(crate) id: MemberId,
    /// Its address when the store was created.
    pub(crate) addr: Addr,
    /// A random number, to tell two stores with the same address apart.
    pub(crate) nonce: u64,
    /// Its cluster, if it is a member.
    pub(crate) cluster: Option<StoredCluster>,
}

/// A cluster as it was founded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredCluster {
    /// A random number. Members ignore messages of other clusters.
    pub(crate) id: u64,
    /// The first members.
    pub(crate) list: Vec<Addr>,
    /// Those first members that were running when it was founded.
    pub(crate) founders: Vec<Founder>,
}

/// A node that was running without a record when its cluster was founded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Founder {
    /// Its address.
    pub(crate) addr: Addr,
    /// The number of its store at that time.
    pub(crate) nonce: u64,
}

/// The stored form of [`Meta`]. Its version is that of the whole store.
#[derive(Serialize, Deserialize)]
#[serde(tag = "version")]
enum StoredMeta {
    #[serde(rename = "1")]
    V1(Meta),
}

impl Meta {
    pub(super) fn to_bytes(&self) -> Result<Vec<u8>, String> {
        to_bytes(&StoredMeta::V1(self.clone()))
    }
}

/// Reads only the version, to tell a newer format from a damaged file.
#[derive(Deserialize)]
struct VersionOnly {
    version: String,
}

/// An open store.
pub(super) struct OpenedDisk {
    pub(super) file: StoreFile,
    /// Prevents other processes from opening the store.
    pub(super) lock: StoreLock,
    pub(super) meta: Meta,
    pub(super) mirror: CachedContent,
}

pub(super) fn to_bytes<T: Serialize>(value: &T) -> Result<Vec<u8>, String> {
    serde_json::to_vec(value).map_err(|error| format!("it cannot be written as JSON: {error}"))
}

/// Whether a directory has a store, or had one that is lost.
pub(crate) fn exists(dir: &Path) -> bool {
    dir.join(STORE_FILE).exists() || dir.join(MARKER_FILE).exists()
}

/// Whether the file of the store is certainly missing.
pub(crate) fn is_deleted(dir: &Path) -> bool {
    matches!(dir.join(STORE_FILE).try_exists(), Ok(false))
}

/// Opens the store in this directory, or creates it if there never was one.
pub(super) fn open(dir: &Path, addr: &Addr) -> Result<OpenedDisk, OpenError> {
    let place = StoreFiles { dir, path: dir.join(STORE_FILE) };
    let made = fs::create_dir_all(dir).and_then(|()| File::create(dir.join(LOCK_FILE)));
    let lock = made.map_err(|error| place.unwritable(&error))?;
    flock(&lock, FlockOperation::NonBlockingLockExclusive).map_err(|error| match error {
        Errno::WOULDBLOCK => place.locked(),
        error => place.unwritable(&error.into()),
    })?;
    let lock = StoreLock(lock);
    let (bytes, content);
    match fs::read(&place.path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            bytes = place.initial_meta(addr)?;
            content = StoreContent {
                named: [(ValueName::Meta, &*bytes)].into(),
                ..StoreContent::default()
            };
        }
        read => {
            bytes = read.map_err(|error| place.io(&error))?;
            content = StoreContent::read(&bytes).map_err(|why| place.damaged(why))?;
        }
    }
    let (meta, mirror) = place.read(&content)?;
    if meta.addr != *addr {
        return Err(place.foreign(&meta.addr, addr));
    }
    // The file is written again, to remove an incomplete write after a power failure.
    let file = StoreFile::create(place.path.clone(), &content);
    let file = file.map_err(|error| place.unwritable(&error))?;
    place.create_marker(&meta)?;
    Ok(OpenedDisk { file, lock, meta, mirror })
}

/// A locked file, which is unlocked when this is dropped.
pub(super) struct StoreLock(pub(super) File);

impl Drop for StoreLock {
    fn drop(&mut self) {
        // Closing is not enough: a child process that is being started has a copy of the descriptor, which keeps the lock.
        let _ = flock(&self.0, FlockOperation::Unlock);
    }
}

/// The files of a store.
struct StoreFiles<'a> {
    dir: &'a Path,
    path: PathBuf,
}

impl StoreFiles<'_> {
    /// The identity of a new node.
    fn initial_meta(&self, addr: &Addr) -> Result<Vec<u8>, OpenError> {
        if self.dir.join(MARKER_FILE).exists() {
            return Err(self.missing());
        }
        let nonce = random().map_err(OpenError)?;
        let meta = Meta { id: MemberId::first(addr), addr: addr.clone(), nonce, cluster: None };
        meta.to_bytes().map_err(|why| self.damaged(&why))
    }

    fn read(&self, content: &StoreContent<'_>) -> Result<(Meta, CachedContent), OpenError> {
        let Some(meta) = content.named.get(&ValueName::Meta) else {
            return Err(self.damaged("the identity of its node is missing"));
        };
        let version: VersionOnly = self.json(ValueName::Meta.text(), meta)?;
        if version.version != "1" {
            return Err(self.newer(&version.version));
        }
        let StoredMeta::V1(meta) = self.json(ValueName::Meta.text(), meta)?;

        let mut mirror = CachedContent {
            vote: self.named(content, ValueName::Vote)?,
            committed: self.named(content, ValueName::Committed)?.flatten(),
            purged: self.named(content, ValueName::Purged)?,
            ..CachedContent::default()
        };
        if let Some(covers) = self.named(content, ValueName::SnapshotMeta)? {
            let record = content.named.get(&ValueName::Record);
            let record =
                record.ok_or_else(|| self.damaged("the record of its snapshot is missing"))?;
            mirror.snapshot = Some((covers, (*record).into()));
        }
        for (index, bytes) in &content.log {
            let entry: LogEntry = self.json("log", bytes)?;
            if !mirror.is_next_index(*index) || entry.log_id.index != *index {
                return Err(self.damaged("entries of its log are missing"));
            }
            mirror.push(entry, bytes.len());
        }
        Ok((meta, mirror))
    }

    fn named<T: DeserializeOwned>(
        &self,
        content: &StoreContent<'_>,
        name: ValueName,
    ) -> Result<Option<T>, OpenError> {
        content.named.get(&name).map(|bytes| self.json(name.text(), bytes)).transpose()
    }

    fn json<T: DeserializeOwned>(&self, name: &str, bytes: &[u8]) -> Result<T, OpenError> {
        serde_json::from_slice(bytes)
            .map_err(|error| self.damaged(&format!("its part \"{name}\" cannot be read: {error}")))
    }

    /// Creates the file that shows that there is a store.
    fn create_marker(&self, meta: &Meta) -> Result<(), OpenError> {
        let marker = self.dir.join(MARKER_FILE);
        if marker.exists() {
            return Ok(());
        }
        let text = meta.to_bytes().map_err(|why| self.damaged(&why))?;
        let new = self.dir.join(format!("{MARKER_FILE}.new"));
        let write = || {
            let mut file = File::create(&new)?;
            file.write_all(&text)?;
            file.sync_all()?;
            fs::rename(&new, &marker)?;
            sync_dir(self.dir)
        };
        write().map_err(|error| self.unwritable(&error))
    }

    fn unwritable(&self, error: &io::Error) -> OpenError {
        let dir = self.dir.display();
        OpenError(if is_full(error.kind()) {
            format!(
                "the data directory {dir} cannot be written, its disk is full ({error}): free some space, or set raft_data_dir \
                 to a directory on another disk"
            )
        } else {
            format!(
                "the data directory {dir} cannot be created or written ({error}): set raft_data_dir to a directory that \
                 this user may write"
            )
        })
    }

    fn io(&self, error: &io::Error) -> OpenError {
        if error.kind() == ErrorKind::PermissionDenied {
            return self.unwritable(error);
        }
        let path = self.path.display();
        OpenError(format!("{path} cannot be read ({error}): check its disk"))
    }

    fn locked(&self) -> OpenError {
        let path = self.path.display();
        OpenError(format!(
            "{path} is in use by another process, and two nodes cannot share one data directory: stop the other one, or \
             give this node a raft_data_dir of its own"
        ))
    }

    fn damaged(&self, why: &str) -> OpenError {
        let (path, dir) = (self.path.display(), self.dir.display());
        OpenError(format!(
            "{path} is damaged ({why}), and a member that has lost its votes must not continue: if most other members \
             still have their data, remove the directory {dir}, and this node gets it from them; otherwise see \"Backups\" \
             in docs/cluster.md"
        ))
    }

    fn missing(&self) -> OpenError {
        let (path, dir) = (self.path.display(), self.dir.display());
        OpenError(format!(
            "{path} is missing, although {MARKER_FILE} beside it shows that it existed, and a member that has lost its \
             votes must not continue: restore the file. If most other members still have their data, you can instead \
             remove the directory {dir}, and this node gets it from them"
        ))
    }

    fn newer(&self, version: &str) -> OpenError {
        let path = self.path.display();
        OpenError(format!(
            "{path} has the format \"{version}\", which this release does not know: it was written by a newer release, so \
             start that one"
        ))
    }

    fn foreign(&self, theirs: &Addr, ours: &Addr) -> OpenError {
        let path = self.path.display();
        OpenError(format!(
            "{path} belongs to the node {theirs}, and raft_addr is {ours}: set raft_data_dir to this node's own directory, \
             or raft_addr to {theirs}"
        ))
    }
}

fn is_full(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}
