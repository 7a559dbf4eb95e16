//! The format of the store's file: a sequence of frames, each of which is written completely or not at all.
//!
//! A failover waits for two writes, so each is as short as possible: one `pwrite` and one `fdatasync`. The file has its
//! full length from the beginning, filled with zeros, so that the system writes only the changed data. When it is full,
//! the current content is written to a new file, which replaces the old one.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// Minimum free space in a new file.
const FREE_BYTES_MIN: usize = 1 << 20;
/// The length of the payload, its bitwise complement, and the checksum of the payload.
const HEADER_BYTES: usize = 12;
/// Frames begin at multiples of this, so that a header is never split between two sectors.
const ALIGN_BYTES: usize = 16;
/// The size that a disk writes completely or not at all.
const SECTOR_BYTES: usize = 512;

/// Values that exist once. The numbers are those in the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ValueName {
    /// The identity of this member, and the version of the store.
    Meta = 1,
    /// The vote.
    Vote = 2,
    /// The last entry that is known to be committed.
    Committed = 3,
    /// The last entry that was removed because the snapshot includes it.
    Purged = 4,
    /// The last entry that the snapshot includes.
    SnapshotMeta = 5,
    /// The snapshot: the record in its own format.
    Record = 6,
}

impl ValueName {
    const ALL: [Self; 6] =
        [Self::Meta, Self::Vote, Self::Committed, Self::Purged, Self::SnapshotMeta, Self::Record];

    /// Its name in messages.
    pub(super) fn text(self) -> &'static str {
        match self {
            Self::Meta => "meta",
            Self::Vote => "vote",
            Self::Committed => "committed",
            Self::Purged => "purged",
            Self::SnapshotMeta => "snapshot_meta",
            Self::Record => "snapshot",
        }
    }
}

/// One change of the content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StoreChange<'a> {
    /// Replaces the value with this name.
    Named(ValueName, &'a [u8]),
    /// Adds an entry of the log, by its index.
    Entry(u64, &'a [u8]),
    /// Removes the entries from this index on.
    Truncate(u64),
    /// Removes the entries up to this index.
    Purge(u64),
    /// Removes everything.
    Clear,
}

const ENTRY: u8 = 16;
const TRUNCATE: u8 = 17;
const PURGE: u8 = 18;
const CLEAR: u8 = 19;

impl<'a> StoreChange<'a> {
    /// Writes its type, a number, its length, and its bytes.
    fn write(self, frame: &mut Vec<u8>) {
        let (kind, number, bytes): (u8, u64, &[u8]) = match self {
            Self::Named(name, bytes) => (name as u8, 0, bytes),
            Self::Entry(index, bytes) => (ENTRY, index, bytes),
            Self::Truncate(from) => (TRUNCATE, from, &[]),
            Self::Purge(upto) => (PURGE, upto, &[]),
            Self::Clear => (CLEAR, 0, &[]),
        };
        frame.push(kind);
        frame.extend(number.to_le_bytes());
        frame.extend((bytes.len() as u64).to_le_bytes());
        frame.extend(bytes);
    }

    /// Reads one from the beginning.
    fn read(bytes: &mut &'a [u8]) -> Option<Self> {
        let (kind, rest) = bytes.split_first()?;
        let (number, rest) = rest.split_first_chunk()?;
        let (len, rest) = rest.split_first_chunk()?;
        let number = u64::from_le_bytes(*number);
        let (value, rest) = rest.split_at_checked(u64::from_le_bytes(*len).try_into().ok()?)?;
        *bytes = rest;
        Some(match *kind {
            ENTRY => Self::Entry(number, value),
            TRUNCATE => Self::Truncate(number),
            PURGE => Self::Purge(number),
            CLEAR => Self::Clear,
            kind => {
                Self::Named(ValueName::ALL.into_iter().find(|name| *name as u8 == kind)?, value)
            }
        })
    }
}

/// A frame with these changes. They are written together or not at all.
pub(super) fn frame<'a>(parts: impl IntoIterator<Item = StoreChange<'a>>) -> io::Result<Vec<u8>> {
    let mut frame = vec![0; HEADER_BYTES];
    for part in parts {
        part.write(&mut frame);
    }
    let payload = &frame[HEADER_BYTES..];
    let len = u32::try_from(payload.len()).map_err(|_| {
        io::Error::other("it is longer than 4 GB, which is more than a frame holds")
    })?;
    let checksum = crc32fast::hash(payload);
    frame[..4].copy_from_slice(&len.to_le_bytes());
    frame[4..8].copy_from_slice(&(!len).to_le_bytes());
    frame[8..HEADER_BYTES].copy_from_slice(&checksum.to_le_bytes());
    frame.resize(frame.len().next_multiple_of(ALIGN_BYTES), 0);
    Ok(frame)
}

/// The length of the payload, if these bytes are the header of a frame.
fn payload_bytes(header: &[u8]) -> Option<usize> {
    let (len, rest) = header.split_first_chunk()?;
    let len = u32::from_le_bytes(*len);
    let same = u32::from_le_bytes(*rest.first_chunk()?) == !len;
    len.try_into().ok().filter(|_| same)
}

/// The payload of the frame at the beginning, if it is complete.
fn payload(bytes: &[u8]) -> Option<&[u8]> {
    let payload = bytes.get(HEADER_BYTES..)?.get(..payload_bytes(bytes)?)?;
    let checksum = crc32fast::hash(payload).to_le_bytes();
    (bytes[8..HEADER_BYTES] == checksum).then_some(payload)
}

/// The current content.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct StoreContent<'a> {
    pub(super) named: BTreeMap<ValueName, &'a [u8]>,
    pub(super) log: BTreeMap<u64, &'a [u8]>,
}

impl<'a> StoreContent<'a> {
    /// Reads a file, or returns what is wrong with it.
    pub(super) fn read(file: &'a [u8]) -> Result<Self, &'static str> {
        if !file.len().is_multiple_of(SECTOR_BYTES) {
            return Err("its end is missing");
        }
        let mut content = Self::default();
        let mut rest = file;
        while let Some(mut parts) = payload(rest) {
            let len = (HEADER_BYTES + parts.len()).next_multiple_of(ALIGN_BYTES);
            while !parts.is_empty() {
                let part = StoreChange::read(&mut parts)
                    .ok_or("it contains data that this release does not know")?;
                content.apply(part);
            }
            rest = rest.get(len..).unwrap_or_default();
        }
        if !is_free_or_torn(rest) {
            return Err("a part of it is corrupt");
        }
        Ok(content)
    }

    pub(super) fn apply(&mut self, part: StoreChange<'a>) {
        match part {
            StoreChange::Named(name, bytes) => {
                self.named.insert(name, bytes);
            }
            StoreChange::Entry(index, bytes) => {
                self.log.insert(index, bytes);
            }
            StoreChange::Truncate(from) => drop(self.log.split_off(&from)),
            StoreChange::Purge(upto) => self.log = self.log.split_off(&upto.saturating_add(1)),
            StoreChange::Clear => *self = Self::default(),
        }
    }

    fn parts(&self) -> impl Iterator<Item = StoreChange<'a>> {
        let named = self.named.iter().map(|(name, bytes)| StoreChange::Named(*name, bytes));
        named.chain(self.log.iter().map(|(index, bytes)| StoreChange::Entry(*index, bytes)))
    }
}

/// Whether the data after the last complete frame are free space, or a write that a power failure interrupted.
///
/// In such a write at least one sector is still filled with zeros, and nothing was written after it. Anything else was
/// acknowledged before, so the file is damaged. etcd uses the same rule (`isTornEntry` of its write-ahead log).
fn is_free_or_torn(rest: &[u8]) -> bool {
    let is_zero = |bytes: &[u8]| bytes.iter().all(|byte| *byte == 0);
    let Some(header) = rest.get(..HEADER_BYTES) else { return false };
    if is_zero(rest) {
        return true;
    }
    let lacks_a_sector = match payload_bytes(rest) {
        Some(len) => {
            // Counted from the end of the file, which is also the end of a sector.
            let frame = &rest[..rest.len().min(HEADER_BYTES + len)];
            let (first, others) = frame.split_at(frame.len().min(rest.len() % SECTOR_BYTES));
            (!first.is_empty() && is_zero(first)) || others.chunks(SECTOR_BYTES).any(is_zero)
        }
        None => is_zero(header),
    };
    let mut later = rest.chunks(ALIGN_BYTES).enumerate().skip(1).map(|(at, _)| at * ALIGN_BYTES);
    lacks_a_sector && !later.any(|at| payload(&rest[at..]).is_some())
}

/// The open file.
#[derive(Debug)]
pub(super) struct StoreFile {
    path: PathBuf,
    file: File,
    /// The position of the next frame.
    end: usize,
    size: usize,
}

impl StoreFile {
    /// Creates a file with this content, and replaces an existing one with the same name.
    pub(super) fn create(path: PathBuf, content: &StoreContent<'_>) -> io::Result<Self> {
        let new = path.with_extension("new");
        let mut file = File::create(&new)?;
        let mut end = 0;
        for part in content.parts() {
            let frame = frame([part])?;
            file.write_all(&frame)?;
            end += frame.len();
        }
        // Reserve as much free space as there is content, so that copying costs no more than writing did.
        let size = (end + end.max(FREE_BYTES_MIN)).next_multiple_of(SECTOR_BYTES);
        let zeros = vec![0; FREE_BYTES_MIN];
        let mut left = size - end;
        while left > 0 {
            let some = left.min(zeros.len());
            file.write_all(&zeros[..some])?;
            left -= some;
        }
        file.sync_all()?;
        fs::rename(&new, &path)?;
        sync_dir(path.parent().unwrap_or(Path::new("")))?;
        Ok(Self { path, file, end, size })
    }

    /// Its name, for messages.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Writes these changes, all or none of them. They are on disk when it returns.
    pub(super) fn append(&mut self, parts: &[StoreChange<'_>]) -> io::Result<()> {
        let frame = frame(parts.iter().copied())?;
        // The file never ends with a frame, so a reader can verify that it is not truncated.
        if self.end + frame.len() + ALIGN_BYTES > self.size {
            let bytes = fs::read(&self.path)?;
            let mut content = StoreContent::read(&bytes).map_err(io::Error::other)?;
            for part in parts {
                content.apply(*part);
            }
            *self = Self::create(self.path.clone(), &content)?;
            return Ok(());
        }
        self.file.write_all_at(&frame, self.end as u64)?;
        self.file.sync_data()?;
        self.end += frame.len();
        Ok(())
    }
}

/// Makes a directory entry survive a crash of the host.
pub(super) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

#[cfg(test)]
impl StoreFile {
    /// A file on a full disk.
    pub(super) fn full(path: PathBuf) -> Self {
        let file = File::options().write(true).open("/dev/full").expect("every Linux has it");
        Self { path, file, end: 0, size: FREE_BYTES_MIN }
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    const VOTE: StoreChange<'_> = StoreChange::Named(ValueName::Vote, b"7");

    /// A file with frames that are longer than a sector, and the position of each frame.
    fn written(dir: &TempDir) -> (Vec<u8>, Vec<usize>) {
        let path = dir.path().join("file");
        let mut file = StoreFile::create(path.clone(), &StoreContent::default()).expect("create");
        let mut starts = Vec::new();
        for index in 0..3 {
            starts.push(file.end);
            file.append(&[VOTE, StoreChange::Entry(index, &[b'x'; 1200])]).expect("append");
        }
        (fs::read(path).expect("read"), starts)
    }

    fn entries(file: &[u8]) -> Result<usize, &'static str> {
        StoreContent::read(file).map(|content| content.log.len())
    }

    #[test]
    fn each_kind_of_change_round_trips_through_a_frame() {
        let parts = [
            VOTE,
            StoreChange::Entry(u64::MAX, b""),
            StoreChange::Truncate(3),
            StoreChange::Purge(u64::MAX),
            StoreChange::Clear,
            StoreChange::Named(ValueName::Record, &[0; 600]),
        ];
        let frame = frame(parts).expect("frame");
        let mut rest = payload(&frame).expect("whole");
        for part in parts {
            assert_eq!(StoreChange::read(&mut rest), Some(part));
        }
        assert_eq!((StoreChange::read(&mut rest), rest), (None, &b""[..]));
    }

    #[test]
    fn a_write_torn_by_a_power_cut_is_discarded() {
        let (whole, starts) = written(&TempDir::new().expect("directory"));
        assert_eq!(entries(&whole), Ok(3));
        let last = starts[2];
        let end = last + HEADER_BYTES + 1200;
        // Each of its sectors may be missing, also the one that it shares with the frame before.
        let mut from = last;
        while from < end {
            let next = (from / SECTOR_BYTES + 1) * SECTOR_BYTES;
            let mut torn = whole.clone();
            torn[from..next].fill(0);
            assert_eq!(entries(&torn), Ok(2), "without {from} to {next}");
            from = next;
        }
    }

    #[test]
    fn loss_of_acknowledged_data_is_reported_as_damage() {
        let (whole, starts) = written(&TempDir::new().expect("directory"));
        for at in (0..starts[2] + 1200).step_by(7).filter(|at| whole[*at] != 0) {
            let mut flipped = whole.clone();
            flipped[at] ^= 0x55;
            assert!(entries(&flipped).is_err(), "byte {at}");
        }
        for sector in 0..starts[2] / SECTOR_BYTES {
            let mut lost = whole.clone();
            lost[sector * SECTOR_BYTES..(sector + 1) * SECTOR_BYTES].fill(0);
            assert!(entries(&lost).is_err(), "sector {sector}");
            assert!(entries(&whole[..sector * SECTOR_BYTES]).is_err(), "{sector} sectors");
        }
        assert!(entries(&whole[..whole.len() - 1]).is_err());
    }

    #[test]
    fn a_full_file_is_compacted_into_a_new_one() {
        let dir = TempDir::new().expect("directory");
        let path = dir.path().join("file");
        let mut file = StoreFile::create(path.clone(), &StoreContent::default()).expect("create");
        let long = vec![b'x'; FREE_BYTES_MIN / 3];
        for index in 0..20 {
            file.append(&[VOTE, StoreChange::Entry(index, &long)]).expect("append");
            file.append(&[StoreChange::Truncate(index)]).expect("append");
            let bytes = fs::read(&path).expect("read");
            let expected =
                StoreContent { named: [(ValueName::Vote, &b"7"[..])].into(), log: [].into() };
            assert_eq!(StoreContent::read(&bytes), Ok(expected));
            assert!(bytes.len() <= 3 * FREE_BYTES_MIN, "{} bytes", bytes.len());
        }
        // A frame that is longer than the free space of any file.
        let longer = vec![b'x'; FREE_BYTES_MIN * 3];
        file.append(&[StoreChange::Entry(1, &longer)]).expect("append");
        assert_eq!(entries(&fs::read(&path).expect("read")), Ok(1));
    }
}
