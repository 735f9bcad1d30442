//! The parsers of input from peers, users and disks neither panic nor allocate without bound on
//! mutated input. `FAASM_FUZZ=20` runs twenty times as many inputs.

#[path = "fuzz/corpus.rs"]
mod corpus;
#[path = "fuzz/modules.rs"]
mod modules;
#[path = "fuzz/mutate.rs"]
mod mutate;
#[path = "fuzz/raft.rs"]
mod raft;
#[path = "fuzz/targets.rs"]
mod targets;

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;

use faasm::consensus::fuzzing as consensus;

use mutate::Mutator;
use targets::Verdict;

/// Tracks the current and peak allocation of each thread.
struct Counting;

thread_local! {
    static HELD: Cell<isize> = const { Cell::new(0) };
    static PEAK: Cell<isize> = const { Cell::new(0) };
}

fn count(bytes: isize) {
    // An exiting thread is no longer tracked.
    let _ = HELD.try_with(|held| {
        held.set(held.get() + bytes);
        let _ = PEAK.try_with(|most| most.set(most.get().max(held.get())));
    });
}

// SAFETY: every request is forwarded unchanged to the system allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as isize);
        // SAFETY: as the caller promises.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, place: *mut u8, layout: Layout) {
        count(-(layout.size() as isize));
        // SAFETY: as the caller promises.
        unsafe { System.dealloc(place, layout) }
    }

    unsafe fn realloc(&self, place: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(size as isize - layout.size() as isize);
        // SAFETY: as the caller promises.
        unsafe { System.realloc(place, layout, size) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// The most bytes that may remain allocated after all inputs.
const MAX_LEAK: isize = 256 << 10;
/// Error messages must fit in a log line or a response.
const MAX_ERROR_LEN: usize = 6 << 10;

/// The number of inputs, multiplied by `FAASM_FUZZ`.
fn times(usual: usize) -> usize {
    let factor = std::env::var("FAASM_FUZZ").ok().and_then(|text| text.parse::<usize>().ok());
    usual * factor.unwrap_or(1).max(1)
}

/// The results of a run.
#[derive(Default)]
struct Tally {
    taken: usize,
    rejected: usize,
    texts: BTreeSet<String>,
}

impl Tally {
    fn add(&mut self, what: &str, verdict: Verdict) {
        let Err(text) = verdict else {
            self.taken += 1;
            return;
        };
        self.rejected += 1;
        assert!(!text.is_empty(), "{what}: empty error message");
        // This applies to errors that are sent to peers. Others quote their input.
        let reported = ["messages", "frames"].contains(&what) && text.contains("0x7");
        assert!(!reported, "{what}: an address of this process: {text}");
        assert!(text.len() <= MAX_ERROR_LEN, "{what}: an error of {} bytes", text.len());
        if self.texts.len() < 1000 {
            self.texts.insert(text.chars().filter(|c| !c.is_ascii_digit()).take(60).collect());
        }
    }
}

/// Runs a target on `inputs` mutated inputs, each of which may allocate `most` bytes.
fn feed(
    what: &str,
    corpus: Vec<Vec<u8>>,
    inputs: usize,
    most: isize,
    target: fn(&[u8]) -> Verdict,
) {
    for input in &corpus {
        assert_eq!(target(input), Ok(()), "{what}: a valid input is rejected: {input:02x?}");
    }
    let started = Instant::now();
    let mut tally = Tally::default();
    let mut mutator = Mutator::new(1, corpus, 64 << 10);
    let mut settled = 0;
    for number in 0..inputs {
        let input = mutator.input();
        if number == inputs / 10 {
            settled = HELD.get();
        }
        let before = HELD.get();
        PEAK.set(before);
        let verdict = catch_unwind(AssertUnwindSafe(|| target(&input)));
        let took = PEAK.get() - before;
        let verdict = verdict.unwrap_or_else(|_| panic!("{what}: input {number}: {input:02x?}"));
        assert!(took <= most, "{what}: {took} bytes of memory for input {number}: {input:02x?}");
        tally.add(what, verdict);
    }
    let left = HELD.get() - settled;
    assert!(left < MAX_LEAK, "{what}: {left} bytes were leaked");
    let (taken, rejected, kinds) = (tally.taken, tally.rejected, tally.texts.len());
    assert!(taken > 0 && rejected > inputs / 20, "{what}: {taken} accepted, {rejected} rejected");
    println!(
        "{what}: {inputs} in {:?}: {taken} accepted, {rejected} rejected, {kinds} texts",
        started.elapsed()
    );
}

/// Allows for the largest archive, its decoded form and temporary copies.
const MESSAGE_MEMORY: isize = 4 << 20;

#[test]
fn heads_of_messages() {
    feed("messages", corpus::messages(), times(100_000), MESSAGE_MEMORY, targets::messages);
}

#[test]
fn streams_of_frames() {
    feed("frames", corpus::frames(), times(20_000), MESSAGE_MEMORY, targets::frames);
}

#[test]
fn hellos_and_certificates() {
    feed("hello", corpus::hellos(), times(200_000), 16 << 10, targets::hello);
    feed("certificate", corpus::certificates(), times(100_000), 64 << 10, targets::certificate);
}

#[test]
fn requests() {
    feed("http", corpus::connections(), times(20_000), 1 << 20, targets::http);
    feed("parameter", corpus::parameters(), times(20_000), 1 << 20, targets::parameter);
    feed("archive", corpus::archives(), times(100_000), 1 << 20, targets::archive);
}

#[test]
fn configuration_files() {
    feed("cluster file", corpus::cluster_files(), times(20_000), 1 << 20, targets::cluster_file);
    feed("options file", corpus::options_files(), times(20_000), 1 << 20, targets::options_file);
    feed("identity", corpus::identity_files(), times(20_000), 1 << 20, targets::identity_file);
}

#[test]
fn stored_formats() {
    feed("log entry", corpus::log_entries(), times(100_000), MESSAGE_MEMORY, targets::log_entry);
    feed("image", corpus::images(), times(40_000), MESSAGE_MEMORY, targets::image);
    feed("snapshot file", corpus::snapshot_files(), times(5_000), 1 << 20, targets::snapshot_file);
    feed("blob file", corpus::blob_files(), times(100_000), 1 << 20, targets::blob_file);
}

/// Modules run on other threads, so their memory is not tracked here. The instance limits bound it.
#[test]
fn module_bytes() {
    let mut tally = Tally::default();
    let mut mutator = Mutator::new(1, corpus::modules(), 16 << 10);
    for input in corpus::modules() {
        assert_eq!(
            modules::module_within(&input, modules::TIMEOUT),
            Ok(()),
            "a valid module is rejected"
        );
    }
    for number in 0..times(1_500) {
        let input = mutator.input();
        let verdict = catch_unwind(AssertUnwindSafe(|| modules::module(&input)));
        tally.add("module", verdict.unwrap_or_else(|_| panic!("module {number}: {input:02x?}")));
    }
    assert!(tally.taken > 0 && tally.rejected > 0, "{} and {}", tally.taken, tally.rejected);
    println!(
        "modules: {} accepted, {} rejected, {} texts",
        tally.taken,
        tally.rejected,
        tally.texts.len()
    );
}

/// A library that a function loads at run time is untrusted.
#[test]
fn library_bytes() {
    let mut tally = Tally::default();
    let mut mutator = Mutator::new(1, corpus::libraries(), 16 << 10);
    let loader = corpus::loader();
    for input in corpus::libraries() {
        let verdict = modules::library(&loader, &input, modules::TIMEOUT);
        assert_eq!(verdict, Ok(()), "a valid one is rejected");
    }
    for number in 0..times(1_500) {
        let input = mutator.input();
        let verdict =
            catch_unwind(AssertUnwindSafe(|| modules::library(&loader, &input, modules::RUN)));
        tally.add("library", verdict.unwrap_or_else(|_| panic!("library {number}: {input:02x?}")));
    }
    assert!(tally.taken > 0 && tally.rejected > 0, "{} and {}", tally.taken, tally.rejected);
}

/// A log with a corrupt or truncated file is recovered up to its last sync, or rejected.
#[test]
fn damaged_logs() {
    use rand::Rng;
    let whole = tempfile::tempdir().expect("a temporary directory");
    consensus::create_log(whole.path(), 30).expect("a log");
    let log = |dir: &std::path::Path| {
        let files = std::fs::read_dir(dir.join("log")).expect("the directory").flatten();
        let mut files: Vec<_> = files.map(|file| file.path()).filter(|p| p.is_file()).collect();
        files.sort();
        files
    };
    let originals: Vec<(_, Vec<u8>)> = log(whole.path())
        .into_iter()
        .map(|path| {
            (path.file_name().expect("a name").to_owned(), std::fs::read(&path).expect("bytes"))
        })
        .collect();
    let mut tally = Tally::default();
    let mut mutator = Mutator::new(1, originals.iter().map(|(_, b)| b.clone()).collect(), 1 << 20);
    for _ in 0..times(300) {
        let dir = tempfile::tempdir().expect("a temporary directory");
        std::fs::create_dir(dir.path().join("log")).expect("the directory");
        let victim = mutator.rng().random_range(0..originals.len());
        for (at, (name, bytes)) in originals.iter().enumerate() {
            let mut bytes = bytes.clone();
            if at == victim && !bytes.is_empty() {
                let place = mutator.rng().random_range(0..bytes.len());
                match mutator.rng().random_range(0..3) {
                    0 => bytes.truncate(place),
                    1 => bytes[place] ^= 1 << mutator.rng().random_range(0..8),
                    _ => bytes[place..].iter_mut().take(8).for_each(|byte| *byte = 0xff),
                }
            }
            std::fs::write(dir.path().join("log").join(name), bytes).expect("a file");
        }
        tally.add("log", consensus::open_log(dir.path()).map_err(|error| error.to_string()));
    }
    assert!(tally.taken > 0 && tally.rejected > 0, "{} and {}", tally.taken, tally.rejected);
    println!("logs: {} accepted, {} rejected: {:?}", tally.taken, tally.rejected, tally.texts);
}

/// raft-rs panics on some messages: none of those reaches it.
#[test]
fn raft_messages() {
    for leads in [false, true] {
        let mut mutator = Mutator::new(u64::from(leads), corpus::log_entries(), 4096);
        let make = || match leads {
            false => consensus::FuzzedMember::new(),
            true => consensus::FuzzedMember::elected(),
        };
        let mut member = make().expect("a member");
        assert_eq!(member.is_leader(), leads);
        let (mut tally, mut trail) = (Tally::default(), Vec::new());
        for number in 0..times(20_000) {
            use rand::Rng;
            let message = raft::next(&mut mutator, member.term(), member.last_index());
            let bytes = consensus::encode_raft_message(&message);
            let tick = mutator.rng().random_range(0..8) == 0;
            let mut shown = message.clone();
            shown.clear_snapshot();
            shown.entries.iter_mut().for_each(|entry| entry.data.clear());
            trail.push(format!("{shown:?} {:?}", message.get_snapshot().get_metadata()));
            let step = || {
                member.receive_raft(&bytes).map_err(|error| error.to_string())?;
                if tick { member.tick().map_err(|error| error.to_string()) } else { Ok(()) }
            };
            let verdict = catch_unwind(AssertUnwindSafe(step)).unwrap_or_else(|_| {
                let from = trail.len().saturating_sub(8);
                panic!("message {number} to a member that leads: {leads}: {:#?}", &trail[from..])
            });
            // Some messages violate what the member must assume about its cluster, so it is
            // recreated.
            if trail.len() >= 60 || verdict.is_err() {
                member = make().expect("a member");
                trail.clear();
            }
            tally.add("Raft", verdict);
        }
        println!("raft, leads {leads}: {} accepted, {} rejected", tally.taken, tally.rejected);
    }
}

/// Whole message sequences, in the fuzzer's input format.
#[test]
fn raft_conversations() {
    let mut mutator = Mutator::new(3, corpus::raft(), 4096);
    let mut tally = Tally::default();
    for number in 0..times(5_000) {
        let input = mutator.input();
        let verdict = catch_unwind(AssertUnwindSafe(|| targets::raft(&input)));
        tally
            .add("Raft", verdict.unwrap_or_else(|_| panic!("conversation {number}: {input:02x?}")));
    }
    println!("conversations: {} accepted, {} rejected", tally.taken, tally.rejected);
}
