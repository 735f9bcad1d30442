//! Files that go with a job, but for their bytes: those are sent when a rank reads them.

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

/// How long one question waits for the next part that is wanted.
const WAIT: Duration = Duration::from_secs(5);
/// After so many failures in a row nothing more is sent, and the pause behind one.
const FAILURES: u32 = 50;
const PAUSE: Duration = Duration::from_millis(200);
/// Bytes that are sent with a part that is wanted, of what is behind it: who reads goes on reading.
const AHEAD: u64 = 3 * PART;
/// The same in files, and parts that are sent at once.
const AHEAD_FILES: u32 = 200;
const AT_ONCE: usize = 4;
/// As long as all of that is on the cluster already, so many times as much is offered.
const AHEAD_KNOWN: usize = 20;
/// Shorter parts are sent at once: to offer them would take as long.
const OFFERED: usize = 16 << 10;

/// A file whose bytes are sent late.
#[derive(Debug, Clone)]
pub struct LateSource {
    /// Where it is.
    pub path: PathBuf,
    /// How long it was when the job began.
    pub size: u64,
}

/// The files of a job whose bytes are sent late.
#[derive(Debug, Default)]
pub struct LateSources {
    files: Vec<LateSource>,
    /// Which of them are sent together.
    packs: Vec<Vec<usize>>,
}

impl LateSources {
    /// Files, and what the job is told of each.
    pub fn new(files: Vec<LateSource>, told: &[LateFile]) -> Self {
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

    /// What a number names: a file, or several that are sent together.
    fn of(&self, number: u32) -> Vec<&LateSource> {
        let index = match pack_of(number) {
            None => return self.files.get(number as usize).into_iter().collect(),
            Some(pack) => pack as usize,
        };
        let files = self.packs.get(index).into_iter().flatten();
        files.filter_map(|file| self.files.get(*file)).collect()
    }

    /// The bytes of a part.
    fn read(&self, part: LatePart) -> Result<Vec<u8>, CliError> {
        let mut bytes = Vec::new();
        for file in self.of(part.file) {
            let read = read(file, part.part).map_err(|error| {
                let error = CliError::file(&file.path, &error);
                out::note(format_args!("faasm: error: a rank reads what is not here: {error}"));
                error
            })?;
            bytes.extend(read);
        }
        Ok(bytes)
    }

    /// The parts behind one: of the same file, then of those behind it; or what comes together behind what does.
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

/// Sends parts of files to a job until this process ends, on a thread of its own.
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
    /// The cluster keeps what jobs had, and says so.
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

    /// Sends parts, some at once; whether the cluster had all of them.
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

    /// Sends a part, unless the cluster has it; whether it had.
    fn send(&self, part: LatePart) -> Result<bool, CliError> {
        let bytes = self.files.read(part)?;
        let put = |keep| self.client.put_part(&self.call, part, &bytes, keep).map(|_| false);
        if bytes.len() < OFFERED || !self.offers.load(Ordering::Relaxed) {
            return put(false);
        }
        match self.client.offer_part(&self.call, part, BlobHash::of(&bytes)) {
            Ok(missing) if missing.wanted.is_empty() => return Ok(true),
            Ok(_) => {}
            // An older node does not know the question.
            Err(_) => self.offers.store(false, Ordering::Relaxed),
        }
        put(true)
    }
}

/// A part of a file, which is as long as it was: what was cut off meanwhile is zeros.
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
        // An older node asks for each by itself.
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
