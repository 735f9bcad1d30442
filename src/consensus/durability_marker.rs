//! A marker file next to a log that records how much of the log was durable.
//!
//! On recovery, raft-engine truncates a log at the first corrupt record and discards any valid
//! records after it. That is correct for a torn write after a power failure, but the engine cannot
//! distinguish a torn write from corruption. The marker can: a log that ends before the marker has
//! lost acknowledged entries.
//!
//! The marker is written after the sync that it describes and is not synced itself. It is therefore
//! never ahead of the log, although it may lag after a power failure. It costs one small write to
//! the page cache and no fsync.
//!
//! The state store's log also has a marker, and uses only its write count.

use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

const FORMAT: u64 = 1;
/// The number of `u64` words in the file: the format version, four fields and a checksum.
const WORDS: usize = 6;

/// The write count and the hard state of a log at its last sync.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DurabilityMarker {
    /// The number of batches written to the log.
    pub writes: u64,
    pub term: u64,
    /// 0 if the node has not voted in `term`.
    pub vote: u64,
    pub commit: u64,
}

impl DurabilityMarker {
    /// Whether a recovered log with this hard state and `writes` batches contains everything that
    /// `marker` records. `writes` is `None` for a log from a release that did not count them.
    pub fn covers(&self, writes: Option<u64>, marker: &Self) -> bool {
        let has_same_vote = marker.vote == 0 || self.vote == marker.vote;
        let is_current = self.term > marker.term || (self.term == marker.term && has_same_vote);
        is_current && writes.map_or(self.commit >= marker.commit, |writes| writes >= marker.writes)
    }
}

pub struct DurabilityMarkerFile {
    file: Arc<dyn FileExt + Send + Sync>,
}

impl DurabilityMarkerFile {
    /// Opens or creates the file and reads its marker, which is `None` if the file is new or
    /// corrupt.
    pub fn open(path: &Path) -> std::io::Result<(Self, Option<DurabilityMarker>)> {
        let file =
            File::options().read(true).write(true).create(true).truncate(false).open(path)?;
        Self::new(Arc::new(file))
    }

    /// Like [`Self::open`], for a file that is already open.
    pub fn new(
        file: Arc<dyn FileExt + Send + Sync>,
    ) -> std::io::Result<(Self, Option<DurabilityMarker>)> {
        let marker = read_from(&*file)?;
        Ok((Self { file }, marker))
    }

    /// Overwrites the marker. If this fails, later damage to the last writes would look like a torn
    /// write, so they must not be acknowledged.
    pub fn write(&self, marker: &DurabilityMarker) -> std::io::Result<()> {
        self.file.write_all_at(&encode(marker), 0)
    }
}

/// Reads a marker without creating its file. It is `None` if the file is missing or corrupt.
pub fn read_marker(path: &Path) -> std::io::Result<Option<DurabilityMarker>> {
    match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        file => read_from(&file?),
    }
}

fn read_from(file: &dyn FileExt) -> std::io::Result<Option<DurabilityMarker>> {
    let mut bytes = [0; WORDS * 8];
    match file.read_exact_at(&mut bytes, 0) {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(None),
        read => read.map(|()| decode(&bytes)),
    }
}

fn encode(marker: &DurabilityMarker) -> Vec<u8> {
    let numbers = [FORMAT, marker.writes, marker.term, marker.vote, marker.commit];
    let mut bytes: Vec<u8> = numbers.iter().flat_map(|number| number.to_be_bytes()).collect();
    let hash = blake3::hash(&bytes);
    bytes.extend(hash.as_bytes().iter().take(8));
    bytes
}

fn decode(bytes: &[u8; WORDS * 8]) -> Option<DurabilityMarker> {
    let (numbers, _) = bytes.as_chunks::<8>();
    let numbers: Vec<u64> = numbers.iter().map(|number| u64::from_be_bytes(*number)).collect();
    let [FORMAT, writes, term, vote, commit, _] = numbers[..] else { return None };
    let marker = DurabilityMarker { writes, term, vote, commit };
    (encode(&marker) == bytes).then_some(marker)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MARKER: DurabilityMarker = DurabilityMarker { writes: 9, term: 4, vote: 2, commit: 7 };

    #[test]
    fn a_marker_round_trips_and_a_corrupt_one_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("confirmed");
        let (file, none) = DurabilityMarkerFile::open(&path).unwrap();
        assert_eq!(none, None);
        file.write(&DurabilityMarker::default()).unwrap();
        file.write(&MARKER).unwrap();
        assert_eq!(DurabilityMarkerFile::open(&path).unwrap().1, Some(MARKER));
        let good = std::fs::read(&path).unwrap();
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 1;
            std::fs::write(&path, &bad).unwrap();
            assert_eq!(DurabilityMarkerFile::open(&path).unwrap().1, None, "byte {at}");
        }
    }

    /// A file whose first write fails.
    struct BrieflyFullFile(File, std::sync::Once);

    impl FileExt for BrieflyFullFile {
        fn read_at(&self, into: &mut [u8], offset: u64) -> std::io::Result<usize> {
            self.0.read_at(into, offset)
        }

        fn write_at(&self, bytes: &[u8], offset: u64) -> std::io::Result<usize> {
            if self.1.is_completed() {
                return self.0.write_at(bytes, offset);
            }
            self.1.call_once(|| {});
            Err(ErrorKind::StorageFull.into())
        }
    }

    #[test]
    fn a_marker_is_written_again_after_a_failure() {
        let file = Arc::new(BrieflyFullFile(tempfile::tempfile().unwrap(), std::sync::Once::new()));
        let (marker_file, _) = DurabilityMarkerFile::new(file.clone()).unwrap();
        marker_file.write(&MARKER).unwrap_err();
        assert_eq!(read_from(&*file).unwrap(), None);
        marker_file.write(&MARKER).unwrap();
        assert_eq!(read_from(&*file).unwrap(), Some(MARKER));
    }

    #[test]
    fn a_log_that_ends_before_the_marker_is_detected() {
        let has = |term, vote, commit, writes| {
            DurabilityMarker { writes: 0, term, vote, commit }.covers(writes, &MARKER)
        };
        assert!(has(4, 2, 7, Some(9)) && has(5, 0, 7, Some(12)));
        assert!(!has(4, 2, 7, Some(8)), "it forgot a write");
        assert!(!has(3, 2, 7, Some(9)) && !has(4, 1, 7, Some(9)), "it forgot its vote");
        assert!(has(4, 2, 7, None), "an older release has written it anew");
        assert!(!has(4, 2, 6, None));
    }
}
