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

use super::client::ClusterClient;
use super::exit::CliError;
use super::out;
use crate::id::BlobHash;
use crate::wire::bundle::LateFile;
use crate::wire::late::{LatePacks, LatePart, PART, SHORT, pack_of};

/// Duration of one long poll for requested parts.
const WAIT: Duration = Duration::from_secs(5);
/// The uploader stops after this many consecutive failures.
const FAILURES: u32 = 50;
const PAUSE: Duration = Duration::from_millis(200);
/// Bytes uploaded beyond a requested part, since reads are usually sequential.
const AHEAD: u64 = 3 * PART;
const AHEAD_FILES: u32 = 200;
const AT_ONCE: usize = 4;
/// Read-ahead continues for up to this many rounds while every part is already cached.
const AHEAD_KNOWN: usize = 20;
/// Smaller parts are uploaded directly, because an offer would take as long.
const OFFERED: usize = 16 << 10;

/// A local file that is uploaded lazily.
#[derive(Debug, Clone)]
pub struct LateSource {
    pub path: PathBuf,
    /// The size when the job started.
    pub size: u64,
}

/// All lazily uploaded files of a job.
#[derive(Debug, Default)]
pub struct LateSources {
    files: Vec<LateSource>,
    /// For each pack of small files that are uploaded together, their indices in `files`.
    packs: Vec<Vec<usize>>,
}

impl LateSources {
    /// `entries` has the bundle's entry for each of `files`, in the same order.
    pub fn new(files: Vec<LateSource>, told: &[LateFile]) -> Self {
        debug_assert_eq!(files.len(), told.len(), "every lazy file should have a bundle entry");
        let (mut rule, mut packs) = (LatePacks::default(), Vec::<Vec<usize>>::new());
        for (index, file) in told.iter().enumerate() {
            let place = rule.next(&file.path, file.size);
            if let Some(pack) = place.and_then(|(number, _)| pack_of(number)) {
                let pack = pack as usize;
                packs.resize_with(packs.len().max(pack + 1), Vec::new);
                packs.get_mut(pack).into_iter().for_each(|files| files.push(index));
            }
        }
        Self { files, packs }
    }

    /// Returns the files that `number` identifies: a single file, or the files of a pack.
    fn of(&self, number: u32) -> Vec<&LateSource> {
        let index = match pack_of(number) {
            None => return self.files.get(number as usize).into_iter().collect(),
            Some(pack) => pack as usize,
        };
        let files = self.packs.get(index).into_iter().flatten();
        files.filter_map(|file| self.files.get(*file)).collect()
    }

    fn read(&self, part: LatePart) -> Result<Vec<u8>, CliError> {
        let mut bytes = Vec::new();
        for file in self.of(part.file) {
            let read = read(file, part.part).map_err(|error| {
                let error = CliError::file(&file.path, &error);
                out::note(format_args!(
                    "faasm: error: failed to read an input file that a rank requested: {error}"
                ));
                error
            })?;
            bytes.extend(read);
        }
        Ok(bytes)
    }

    /// Returns the parts to read ahead: the rest of the same file, then the following files of the
    /// same size class. For a pack, returns the following packs.
    fn ahead(&self, LatePart { file, part }: LatePart) -> Vec<LatePart> {
        let (mut found, mut bytes) = (Vec::new(), 0);
        let is_long = |number: u32| self.of(number).first().is_some_and(|file| file.size > SHORT);
        let is_alike = |number: &u32| pack_of(file).is_some() || is_long(*number) == is_long(file);
        let behind = (0..AHEAD_FILES).filter_map(|step| file.checked_add(step));
        for number in behind.filter(is_alike) {
            let size = self.of(number).iter().map(|file| file.size).sum::<u64>();
            let first = if number == file { part + 1 } else { 0 };
            let at = |part: u32| u64::from(part) * PART;
            for part in (first..).take_while(|part| at(*part) < size) {
                bytes += PART.min(size - at(part));
                if bytes > AHEAD {
                    return found;
                }
                found.push(LatePart { file: number, part });
            }
        }
        found
    }
}

/// Serves the job's requests for parts on a background thread, until the process exits.
pub fn follow(client: Arc<ClusterClient>, call: String, files: LateSources) {
    if files.files.is_empty() {
        return;
    }
    let (sent, offers) = (HashSet::new(), AtomicBool::new(true));
    let mut sender = LateSender { client, call, files, sent, offers };
    std::thread::spawn(move || {
        let mut failures = 0;
        while failures < FAILURES {
            if sender.step().is_ok() {
                failures = 0;
            } else {
                failures += 1;
                std::thread::sleep(PAUSE);
            }
        }
    });
}

struct LateSender {
    client: Arc<ClusterClient>,
    call: String,
    files: LateSources,
    sent: HashSet<LatePart>,
    /// Cleared once an offer fails, after which parts are always uploaded.
    offers: AtomicBool,
}

impl LateSender {
    fn step(&mut self) -> Result<(), CliError> {
        let wanted = self.client.wanted_parts(&self.call, WAIT)?.wanted;
        let wanted: Vec<LatePart> = wanted.iter().filter_map(|part| part.parse().ok()).collect();
        let mut parts = wanted.clone();
        for part in wanted {
            self.add_ahead(part, &mut parts);
        }
        for _ in 0..AHEAD_KNOWN {
            let Some(last) = parts.last().copied() else { break };
            let were_there = self.send_all(&parts);
            self.sent.extend(parts.drain(..));
            if !were_there? {
                break;
            }
            self.add_ahead(last, &mut parts);
        }
        Ok(())
    }

    fn add_ahead(&self, part: LatePart, parts: &mut Vec<LatePart>) {
        for next in self.files.ahead(part) {
            if !self.sent.contains(&next) && !parts.contains(&next) {
                parts.push(next);
            }
        }
    }

    /// Uploads parts in parallel. Returns whether all of them were already cached.
    fn send_all(&self, parts: &[LatePart]) -> Result<bool, CliError> {
        std::thread::scope(|scope| {
            let portions = parts.chunks(parts.len().div_ceil(AT_ONCE).max(1));
            let send = |portion: &[LatePart]| {
                portion.iter().try_fold(true, |all, part| Ok(self.send(*part)? && all))
            };
            let threads: Vec<_> =
                portions.map(|portion| scope.spawn(move || send(portion))).collect();
            let ended = threads.into_iter().map(|thread| thread.join().unwrap_or(Ok(false)));
            ended.collect::<Vec<_>>().into_iter().try_fold(true, |all, one| Ok(one? && all))
        })
    }

    /// Uploads a part unless the cluster has it cached. Returns whether it was cached.
    fn send(&self, part: LatePart) -> Result<bool, CliError> {
        let bytes = self.files.read(part)?;
        let put = |keep| self.client.put_part(&self.call, part, &bytes, keep).map(|_| false);
        if bytes.len() < OFFERED || !self.offers.load(Ordering::Relaxed) {
            return put(false);
        }
        match self.client.offer_part(&self.call, part, BlobHash::of(&bytes)) {
            Ok(missing) if missing.wanted.is_empty() => return Ok(true),
            Ok(_) => {}
            // Older nodes do not support offers.
            Err(_) => self.offers.store(false, Ordering::Relaxed),
        }
        put(true)
    }
}

/// Reads one part of a file. If the file was truncated after the job started, pads with zeros.
fn read(file: &LateSource, part: u32) -> io::Result<Vec<u8>> {
    let at = u64::from(part) * PART;
    let len = PART.min(file.size.saturating_sub(at));
    let mut bytes = Vec::new();
    let mut open = File::open(&file.path)?;
    open.seek(SeekFrom::Start(at))?;
    open.take(len).read_to_end(&mut bytes)?;
    bytes.resize(usize::try_from(len).unwrap_or(usize::MAX), 0);
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_files_are_sent_together_as_the_job_finds_them() {
        let dir = tempfile::tempdir().unwrap();
        let (mut files, mut told) = (Vec::new(), Vec::new());
        for (name, size) in [("a", 3), ("long", SHORT + 1), ("b", 2), ("c", 4)] {
            let path = dir.path().join(name);
            std::fs::write(&path, name.repeat(size as usize)).unwrap();
            files.push(LateSource { path, size });
            told.push(LateFile { path: name.to_owned(), size, mode: 0o644 });
        }
        let sources = LateSources::new(files, &told);
        let mut rule = LatePacks::default();
        let places = told.iter().map(|file| rule.next(&file.path, file.size));
        for (file, place) in told.iter().zip(places.collect::<Vec<_>>()) {
            let Some((number, at)) = place else { continue };
            let all = sources.read(LatePart { file: number, part: 0 }).unwrap();
            let own = &all[at as usize..][..file.size as usize];
            assert_eq!(own, file.path.repeat(file.size as usize).as_bytes());
        }
        // Older nodes request each file separately.
        assert_eq!(sources.read(LatePart { file: 2, part: 0 }).unwrap(), b"bb");
        let next = LatePart { file: 3, part: 0 };
        assert_eq!(sources.ahead(LatePart { file: 2, part: 0 }), [next]);
        assert_eq!(sources.ahead(LatePart { file: 1, part: 0 }), []);
    }

    #[test]
    fn a_part_has_the_bytes_from_its_place_on() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("long");
        let bytes: Vec<u8> = (0..PART + 10).map(|at| (at % 251) as u8).collect();
        std::fs::write(&path, &bytes).unwrap();
        let file = LateSource { path, size: PART + 12 };
        assert!(read(&file, 0).unwrap() == bytes[..PART as usize]);
        assert_eq!(read(&file, 1).unwrap()[..10], bytes[PART as usize..]);
        assert_eq!(read(&file, 1).unwrap().len(), 12);
        assert_eq!(read(&file, 2).unwrap().len(), 0);
    }
}
