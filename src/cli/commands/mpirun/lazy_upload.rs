//! The client side of lazy upload: sends the contents of a job's input files when a rank reads
//! them.
//!
//! The client long-polls the job for the parts that ranks need, and uploads them with read-ahead.
//! It first offers a large part by its hash, since the cluster's content cache may have it.

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use faasm_types::id::BlobHash;
use faasm_wire::jobs::bundle::LazyBundleFile;
use faasm_wire::jobs::lazy_upload::{
    LAZY_PART_BYTES, LazyFilePacker, LazyPartId, MAX_PACKED_FILE_BYTES, pack_index,
};

use crate::client::ClusterClient;
use crate::exit::{CliResult, file_error};
use crate::out;

/// Duration of one long poll for requested parts.
const POLL_WAIT: Duration = Duration::from_secs(5);
/// The uploader stops after this many consecutive failures, not counting outages.
const MAX_FAILURES: u32 = 50;
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Bytes uploaded beyond a requested part, since reads are usually sequential.
const READ_AHEAD_BYTES: u64 = 3 * LAZY_PART_BYTES;
const READ_AHEAD_FILES: u32 = 200;
const UPLOAD_THREADS: usize = 4;
/// Read-ahead continues for up to this many rounds while every part is already cached.
const MAX_CACHED_ROUNDS: usize = 20;
/// Smaller parts are uploaded directly, because an offer would take as long.
const MIN_OFFER_BYTES: usize = 16 << 10;

/// A local file that is uploaded lazily.
#[derive(Debug, Clone)]
pub struct LazyUploadFile {
    pub path: PathBuf,
    /// The size when the job started.
    pub size: u64,
}

/// All lazily uploaded files of a job.
#[derive(Debug, Default)]
pub struct LazyUploadSet {
    files: Vec<LazyUploadFile>,
    /// For each pack of small files that are uploaded together, their indices in `files`.
    packs: Vec<Vec<usize>>,
}

impl LazyUploadSet {
    /// `entries` has the bundle's entry for each of `files`, in the same order.
    pub fn new(files: Vec<LazyUploadFile>, entries: &[LazyBundleFile]) -> Self {
        debug_assert_eq!(files.len(), entries.len(), "every lazy file should have a bundle entry");
        let (mut packer, mut packs) = (LazyFilePacker::default(), Vec::<Vec<usize>>::new());
        for (index, file) in entries.iter().enumerate() {
            let position = packer.assign(&file.path, file.size);
            if let Some(pack) = position.and_then(|(number, _)| pack_index(number)) {
                let pack = pack as usize;
                packs.resize_with(packs.len().max(pack + 1), Vec::new);
                packs.get_mut(pack).into_iter().for_each(|files| files.push(index));
            }
        }
        Self { files, packs }
    }

    pub fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Returns the files that `number` identifies: a single file, or the files of a pack.
    fn files_of(&self, number: u32) -> Vec<&LazyUploadFile> {
        let index = match pack_index(number) {
            None => return self.files.get(number as usize).into_iter().collect(),
            Some(pack) => pack as usize,
        };
        let files = self.packs.get(index).into_iter().flatten();
        files.filter_map(|file| self.files.get(*file)).collect()
    }

    fn read(&self, part: LazyPartId) -> CliResult<Vec<u8>> {
        let mut bytes = Vec::new();
        for file in self.files_of(part.file) {
            let content = read(file, part.part).map_err(file_error(&file.path));
            bytes.extend(content.inspect_err(|error| {
                out::note(format_args!(
                    "faasm: error: failed to read an input file that a rank requested: {error}"
                ));
            })?);
        }
        Ok(bytes)
    }

    /// Returns the parts to read ahead: the rest of the same file, then the following files of the
    /// same size class. For a pack, returns the following packs.
    fn read_ahead(&self, LazyPartId { file, part }: LazyPartId) -> Vec<LazyPartId> {
        let (mut found, mut bytes) = (Vec::new(), 0);
        let is_large = |number: u32| {
            self.files_of(number).first().is_some_and(|file| file.size > MAX_PACKED_FILE_BYTES)
        };
        let is_same_class =
            |number: &u32| pack_index(file).is_some() || is_large(*number) == is_large(file);
        let following = (0..READ_AHEAD_FILES).filter_map(|step| file.checked_add(step));
        for number in following.filter(is_same_class) {
            let size = self.files_of(number).iter().map(|file| file.size).sum::<u64>();
            let first = if number == file { part + 1 } else { 0 };
            let offset = |part: u32| u64::from(part) * LAZY_PART_BYTES;
            for part in (first..).take_while(|part| offset(*part) < size) {
                bytes += LAZY_PART_BYTES.min(size - offset(part));
                if bytes > READ_AHEAD_BYTES {
                    return found;
                }
                found.push(LazyPartId { file: number, part });
            }
        }
        found
    }
}

/// Serves the job's requests for parts on a background thread, until the process exits.
pub fn spawn_uploader(client: Arc<ClusterClient>, call: String, files: LazyUploadSet) {
    if files.is_empty() {
        return;
    }
    let (sent, use_offers) = (HashSet::new(), AtomicBool::new(true));
    let mut sender = LazyUploader { client, call, files, sent, use_offers };
    std::thread::spawn(move || {
        let mut failures = 0;
        while failures < MAX_FAILURES {
            match sender.step() {
                Ok(()) => failures = 0,
                Err(error) if error.is_transient() => std::thread::sleep(RETRY_DELAY),
                Err(_) => {
                    failures += 1;
                    std::thread::sleep(RETRY_DELAY);
                }
            }
        }
    });
}

struct LazyUploader {
    client: Arc<ClusterClient>,
    call: String,
    files: LazyUploadSet,
    sent: HashSet<LazyPartId>,
    /// Cleared once an offer fails, after which parts are always uploaded.
    use_offers: AtomicBool,
}

impl LazyUploader {
    fn step(&mut self) -> CliResult<()> {
        let requested = self.client.requested_parts(&self.call, POLL_WAIT)?.wanted;
        let requested: Vec<LazyPartId> =
            requested.iter().filter_map(|part| part.parse().ok()).collect();
        let mut parts = requested.clone();
        for part in requested {
            self.add_read_ahead(part, &mut parts);
        }
        for _ in 0..MAX_CACHED_ROUNDS {
            let Some(last) = parts.last().copied() else { break };
            let all_cached = self.send_all(&parts);
            self.sent.extend(parts.drain(..));
            if !all_cached? {
                break;
            }
            self.add_read_ahead(last, &mut parts);
        }
        Ok(())
    }

    fn add_read_ahead(&self, part: LazyPartId, parts: &mut Vec<LazyPartId>) {
        for next in self.files.read_ahead(part) {
            if !self.sent.contains(&next) && !parts.contains(&next) {
                parts.push(next);
            }
        }
    }

    /// Uploads parts in parallel. Returns whether all of them were already cached.
    fn send_all(&self, parts: &[LazyPartId]) -> CliResult<bool> {
        std::thread::scope(|scope| {
            let portions = parts.chunks(parts.len().div_ceil(UPLOAD_THREADS).max(1));
            let send = |portion: &[LazyPartId]| {
                portion.iter().try_fold(true, |all, part| CliResult::Ok(self.send(*part)? && all))
            };
            let threads: Vec<_> =
                portions.map(|portion| scope.spawn(move || send(portion))).collect();
            let results = threads.into_iter().map(|thread| thread.join().unwrap_or(Ok(false)));
            results.collect::<Vec<_>>().into_iter().try_fold(true, |all, one| Ok(one? && all))
        })
    }

    /// Uploads a part unless the cluster has it cached. Returns whether it was cached.
    fn send(&self, part: LazyPartId) -> CliResult<bool> {
        let bytes = self.files.read(part)?;
        let put = |keep| self.client.put_part(&self.call, part, &bytes, keep).map(|_| false);
        if bytes.len() < MIN_OFFER_BYTES || !self.use_offers.load(Ordering::Relaxed) {
            return put(false);
        }
        match self.client.offer_part(&self.call, part, BlobHash::of(&bytes)) {
            Ok(missing) if missing.wanted.is_empty() => return Ok(true),
            Ok(_) => {}
            // Older nodes do not support offers.
            Err(_) => self.use_offers.store(false, Ordering::Relaxed),
        }
        put(true)
    }
}

/// Reads one part of a file. If the file was truncated after the job started, pads with zeros.
fn read(file: &LazyUploadFile, part: u32) -> io::Result<Vec<u8>> {
    let offset = u64::from(part) * LAZY_PART_BYTES;
    let len = LAZY_PART_BYTES.min(file.size.saturating_sub(offset));
    let mut bytes = Vec::new();
    let mut open = File::open(&file.path)?;
    open.seek(SeekFrom::Start(offset))?;
    open.take(len).read_to_end(&mut bytes)?;
    bytes.resize(usize::try_from(len).unwrap_or(usize::MAX), 0);
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_files_are_packed_as_the_job_expects() {
        let dir = tempfile::tempdir().unwrap();
        let (mut files, mut entries) = (Vec::new(), Vec::new());
        for (name, size) in [("a", 3), ("long", MAX_PACKED_FILE_BYTES + 1), ("b", 2), ("c", 4)] {
            let path = dir.path().join(name);
            std::fs::write(&path, name.repeat(size as usize)).unwrap();
            files.push(LazyUploadFile { path, size });
            entries.push(LazyBundleFile { path: name.to_owned(), size, mode: 0o644 });
        }
        let sources = LazyUploadSet::new(files, &entries);
        let mut packer = LazyFilePacker::default();
        let places = entries.iter().map(|file| packer.assign(&file.path, file.size));
        for (file, position) in entries.iter().zip(places.collect::<Vec<_>>()) {
            let Some((number, offset)) = position else { continue };
            let all = sources.read(LazyPartId { file: number, part: 0 }).unwrap();
            let own = &all[offset as usize..][..file.size as usize];
            assert_eq!(own, file.path.repeat(file.size as usize).as_bytes());
        }
        // Older nodes request each file separately.
        assert_eq!(sources.read(LazyPartId { file: 2, part: 0 }).unwrap(), b"bb");
        let next = LazyPartId { file: 3, part: 0 };
        assert_eq!(sources.read_ahead(LazyPartId { file: 2, part: 0 }), [next]);
        assert_eq!(sources.read_ahead(LazyPartId { file: 1, part: 0 }), []);
    }

    #[test]
    fn a_part_starts_at_its_offset() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("long");
        let bytes: Vec<u8> = (0..LAZY_PART_BYTES + 10).map(|offset| (offset % 251) as u8).collect();
        std::fs::write(&path, &bytes).unwrap();
        let file = LazyUploadFile { path, size: LAZY_PART_BYTES + 12 };
        assert!(read(&file, 0).unwrap() == bytes[..LAZY_PART_BYTES as usize]);
        assert_eq!(read(&file, 1).unwrap()[..10], bytes[LAZY_PART_BYTES as usize..]);
        assert_eq!(read(&file, 1).unwrap().len(), 12);
        assert_eq!(read(&file, 2).unwrap().len(), 0);
    }
}
