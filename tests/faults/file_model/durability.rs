//! Writes files until the quota is exhausted, while nodes are killed. Any operation may fail, but
//! what reported success must be there, and reading, listing and deleting must still work.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use super::NODES;
use super::op::{Actor, FdOp, Lock, LockCommand, LockFamily, LockMode, Op, PathOp};
use super::op::{Whence, field, is_ok, pattern};
use super::session::{Launcher, Layout, Session};

/// The user's quota in bytes. Compacting a log of 4 MiB may or may not fit beside the ballast.
pub const QUOTA: u64 = 10 << 20;
const DIRECTORY: &str = "work";
/// All actors append to this file.
const LOG: &str = "log";
/// The length of a record in it.
const RECORD: u64 = 200;
/// Longer than the interval of background write-back.
const WRITE_BACK: Duration = Duration::from_millis(700);
/// The quota is exhausted long before this many rounds.
const MAX_ROUNDS: usize = 200;

/// What is known about a file that one actor at a time extends.
#[derive(Default)]
struct FileState {
    /// All bytes that were passed to `write`.
    written: Vec<u8>,
    /// How many of them are acknowledged as durable; `None` if the file need not exist.
    durable: Option<usize>,
    /// An operation failed, so the file is not changed any more.
    is_abandoned: bool,
    /// Its transactions, for the message of a failure.
    history: Vec<String>,
}

/// What makes the writes of a transaction durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Commit {
    Close,
    Fsync,
    Unlock,
    Rename,
    /// The descriptor stays open, and the result of the call is the acknowledgement.
    Exit,
}

/// Operations of one actor on one file. If all up to the commit succeed, the bytes must be there.
struct Transaction {
    actor: Actor,
    path: String,
    bytes: Vec<u8>,
    commit: Commit,
    writes: Vec<Op>,
    /// The operations that commit, and those that clean up afterwards.
    commits: Vec<Op>,
    cleanup: Vec<Op>,
}

struct Run<'a> {
    launcher: &'a Launcher<'a>,
    layout: Layout,
    rng: StdRng,
    files: BTreeMap<String, FileState>,
    /// The records that were appended to the log, and whether each is acknowledged.
    records: HashMap<Vec<u8>, bool>,
    /// Names whose removal is acknowledged.
    removed: BTreeSet<String>,
    /// Counts transactions; it makes names and tags unique.
    serial: u32,
    /// How many operations failed with each error.
    errors: BTreeMap<String, usize>,
}

/// Runs one seed as the launcher's user, who must have no files.
pub fn run(launcher: &Launcher, seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    let victims = match seed % 4 {
        0 | 1 => vec![rng.random_range(1..=NODES)],
        2 => (1..=NODES).collect(),
        _ => Vec::new(),
    };
    let mut run = Run {
        launcher,
        layout: Layout { nodes: (1..=NODES).collect(), threads: 2, is_job: false },
        rng,
        files: BTreeMap::new(),
        records: HashMap::new(),
        removed: BTreeSet::new(),
        serial: 0,
        errors: BTreeMap::new(),
    };
    run.put_ballast();
    // Nodes are killed either while there is space or when there is none.
    let kills_early = seed % 4 != 1;
    run.session(3, if kills_early { &victims } else { &[] }, false);
    for sessions in 0.. {
        assert!(sessions * 8 < MAX_ROUNDS, "the quota was never exhausted: {:?}", run.errors);
        if run.errors.get("EDQUOT").is_some_and(|count| *count >= 10) {
            break;
        }
        run.session(8, &[], false);
    }
    run.session(2, if kills_early { &[] } else { &victims }, true);
    let durable = run.files.values().filter(|file| file.durable.is_some()).count();
    println!("{} transactions, {durable} durable files, errors {:?}", run.serial, run.errors);
    assert!(durable > 10, "too few files were acknowledged to prove anything");
    run.verify();
    run.delete_everything();
}

impl Run<'_> {
    fn url(&self, path: &str) -> String {
        format!("/v1/files/{}/{DIRECTORY}/{path}", self.launcher.user)
    }

    /// Leaves between 4 and 7 MiB of the quota.
    fn put_ballast(&mut self) {
        let written = pattern(0, QUOTA - self.rng.random_range(4 << 20..7 << 20));
        let request = format!("PUT {}?parents", self.url("ballast"));
        let response = self.launcher.cluster.request(1, &request, &written);
        assert!(response.status < 300, "the ballast should fit: {}", response.text());
        let durable = Some(written.len());
        let file = FileState { written, durable, is_abandoned: true, history: Vec::new() };
        self.files.insert("ballast".to_owned(), file);
    }

    fn start(&self) -> Session {
        // Nodes that have just restarted may reject calls for a moment.
        let start = || self.launcher.guests(&self.layout, DIRECTORY);
        let attempt = || start().inspect_err(|error| println!("{error}")).ok();
        wait_for("calls start on all nodes", WAIT_TIMEOUT, attempt)
    }

    /// Runs rounds of transactions in one call on each node. The victims are killed during the
    /// second round. With `pauses`, background write-back runs before each commit.
    fn session(&mut self, rounds: usize, victims: &[usize], pauses: bool) {
        let (mut session, cluster) = (self.start(), self.launcher.cluster);
        let mut uncommitted = Vec::new();
        for round in 0..rounds {
            let delay = Duration::from_millis(self.rng.random_range(0..40));
            std::thread::scope(|scope| {
                if round == 1 && !victims.is_empty() {
                    scope.spawn(|| {
                        std::thread::sleep(delay);
                        victims.iter().for_each(|node| cluster.kill(*node));
                        std::thread::sleep(Duration::from_millis(300));
                        cluster.restart();
                    });
                }
                uncommitted.extend(self.round(&mut session, round + 1 == rounds, pauses));
            });
        }
        let exits = session.exit();
        for transaction in uncommitted {
            self.settle(&transaction, exits[transaction.actor.process].is_ok());
        }
    }

    /// Runs a transaction in each thread. Returns those that the end of the call commits.
    fn round(&mut self, session: &mut Session, is_last: bool, pauses: bool) -> Vec<Transaction> {
        let mut all: Vec<Transaction> = Vec::new();
        for actor in self.layout.actors() {
            let transaction = self.transaction(actor, is_last, &all);
            all.push(transaction);
        }
        let written = self.stage(session, &all, |transaction| &transaction.writes);
        if pauses {
            std::thread::sleep(WRITE_BACK);
        }
        let committed = self.stage(session, &all, |transaction| &transaction.commits);
        self.stage(session, &all, |transaction| &transaction.cleanup);
        let mut uncommitted = Vec::new();
        for (transaction, (written, committed)) in
            all.into_iter().zip(written.into_iter().zip(committed))
        {
            match transaction.commit {
                Commit::Exit if written => uncommitted.push(transaction),
                _ => self.settle(&transaction, written && committed),
            }
        }
        if !is_last && self.rng.random_ratio(1, 3) {
            self.remove_one(session);
        }
        uncommitted
    }

    /// Runs a part of all transactions at once; each stops at its first failure. Returns for each
    /// whether its part succeeded.
    fn stage(
        &mut self,
        session: &mut Session,
        all: &[Transaction],
        part: fn(&Transaction) -> &Vec<Op>,
    ) -> Vec<bool> {
        let mut succeeded = vec![true; all.len()];
        for step in 0..all.iter().map(|one| part(one).len()).max().unwrap_or(0) {
            let next = |at: usize| Some((at, part(&all[at]).get(step).filter(|_| succeeded[at])?));
            let ops: Vec<_> = (0..all.len()).filter_map(next).collect();
            let responses = session.run(ops.iter().map(|(at, op)| (all[*at].actor, *op)));
            for ((at, op), response) in ops.into_iter().zip(responses) {
                succeeded[at] = match op {
                    Op::Fd(_, FdOp::Write { len, .. }) => field(&response, "count") == Some(*len),
                    _ => is_ok(&response),
                };
                if !is_ok(&response) {
                    *self.errors.entry(response).or_default() += 1;
                }
            }
        }
        succeeded
    }

    fn transaction(&mut self, actor: Actor, is_last: bool, others: &[Transaction]) -> Transaction {
        use Commit::{Close, Exit, Fsync, Rename, Unlock};
        self.serial += 1;
        let commits = [Close, Close, Fsync, Fsync, Unlock, Rename, Exit, Exit, Exit];
        let commit = *commits[..if is_last { 9 } else { 6 }].choose(&mut self.rng).expect("some");
        let is_free = |path: &String| others.iter().all(|other| other.path != *path);
        let old = self.files.iter().filter(|(path, file)| !file.is_abandoned && is_free(path));
        let old: Vec<_> = old.map(|(path, _)| path.clone()).collect();
        let path = match (self.rng.random_range(0..6), old.choose(&mut self.rng)) {
            (0, _) if commit != Rename => LOG.to_owned(),
            (1 | 2, Some(old)) if commit != Rename => old.clone(),
            _ => format!("f{}", self.serial),
        };
        let opened = if commit == Rename { format!("{path}.new") } else { path.clone() };
        let slot = actor.private_slot();
        let on = |op| Op::Fd(slot, op);
        let lock = |mode| on(FdOp::Lock(Lock::whole(LockFamily::Flock, mode, LockCommand::Try)));
        let mut writes = match path == LOG || self.rng.random() {
            true => vec![Op::open(slot, &opened, "O_WRONLY|O_CREAT|O_APPEND")],
            false => {
                let end = on(FdOp::Seek { offset: 0, whence: Whence::End });
                vec![Op::open(slot, &opened, "O_WRONLY|O_CREAT"), end]
            }
        };
        writes.extend((commit == Unlock).then(|| lock(LockMode::Shared)));
        let mut bytes = Vec::new();
        for part in 0..if path == LOG { 1 } else { self.rng.random_range(1..3) } {
            let len = [100, 20_000, 30_000, 30_000, 50_000, 50_000, 70_000].choose(&mut self.rng);
            let len = if path == LOG { RECORD } else { *len.expect("there are lengths") };
            let tag = 2 * self.serial + part;
            writes.push(on(FdOp::Write { len, tag }));
            bytes.extend(pattern(tag, len));
        }
        let (commits, cleanup) = match commit {
            Close => (vec![on(FdOp::Close)], None),
            Fsync => (vec![on(FdOp::Sync { data_only: false })], Some(on(FdOp::Close))),
            Unlock => (vec![lock(LockMode::Unlock)], Some(on(FdOp::Close))),
            Rename => {
                let rename = Op::Path(opened, PathOp::Rename { to: path.clone() });
                (vec![rename], Some(on(FdOp::Close)))
            }
            Exit => (Vec::new(), None),
        };
        let cleanup = cleanup.into_iter().collect();
        Transaction { actor, path, bytes, commit, writes, commits, cleanup }
    }

    fn settle(&mut self, transaction: &Transaction, is_acknowledged: bool) {
        let Transaction { actor, path, bytes, commit, writes, .. } = transaction;
        if path == LOG {
            self.records.insert(bytes.clone(), is_acknowledged);
            return;
        }
        let file = self.files.entry(path.clone()).or_default();
        file.written.extend(bytes);
        let outcome = if is_acknowledged { "acknowledged" } else { "failed" };
        let (open, len) = (&writes[0], bytes.len());
        file.history.push(format!("{actor}: {open}, {len} bytes, {commit:?}: {outcome}"));
        match is_acknowledged {
            true => file.durable = Some(file.written.len()),
            false => file.is_abandoned = true,
        }
    }

    fn remove_one(&mut self, session: &mut Session) {
        let paths: Vec<_> = self.files.iter().filter(|(_, file)| !file.is_abandoned).collect();
        let Some(path) = paths.choose(&mut self.rng).map(|(path, _)| (*path).clone()) else {
            return;
        };
        let actor = Actor::main(self.rng.random_range(0..NODES));
        let response = session.request(actor, &Op::Path(path.clone(), PathOp::Unlink));
        assert_ne!(response, "EDQUOT", "removing {path} should need no quota");
        assert_ne!(response, "ENOENT", "{path} was acknowledged");
        if is_ok(&response) {
            self.files.remove(&path);
            self.removed.insert(path);
        } else {
            let file = self.files.get_mut(&path).expect("the path was chosen from the files");
            (file.durable, file.is_abandoned) = (None, true);
        }
    }

    /// The names in the directory, which all nodes must agree on.
    fn list(&self, session: &mut Session) -> BTreeSet<String> {
        let list = Op::Path(".".to_owned(), PathOp::List);
        let responses = session.run((0..NODES).map(|process| (Actor::main(process), &list)));
        assert!(is_ok(&responses[0]), "listing failed: {}", responses[0]);
        assert!(
            responses.iter().all(|response| *response == responses[0]),
            "nodes differ: {responses:#?}"
        );
        responses[0]
            .split(' ')
            .skip(1)
            .filter(|name| !name.starts_with('.'))
            .map(Into::into)
            .collect()
    }

    /// Reads every file over HTTP and as a guest, on different nodes.
    fn verify(&self) {
        let mut session = self.start();
        let names = self.list(&mut session);
        let undead: Vec<_> = names.intersection(&self.removed).collect();
        assert!(undead.is_empty(), "removed files are back: {undead:?}");
        for (path, file) in &self.files {
            let is_lost = file.durable.is_some() && !names.contains(path);
            assert!(!is_lost, "{path} is lost after {:#?}", file.history);
        }
        assert!(names.contains(LOG) || !self.records.values().any(|is| *is), "the log is lost");
        for (index, path) in names.iter().enumerate() {
            let request = format!("GET {}", self.url(path));
            let response = self.launcher.cluster.request(1 + index % NODES, &request, b"");
            assert_eq!(response.status, 200, "{path} cannot be read: {}", response.text());
            let reader = Actor::main((index + 1) % NODES);
            let digest = session.request(reader, &Op::Path(path.clone(), PathOp::Digest));
            assert_eq!(digest, digest_of(&response.body), "{reader} and HTTP differ on {path}");
            match path.trim_end_matches(".new") {
                LOG => self.verify_log(&response.body),
                name => verify_file(path, &self.files[name], &response.body),
            }
        }
        assert!(session.exit().iter().all(Result::is_ok), "a call that only reads should succeed");
    }

    fn verify_log(&self, log: &[u8]) {
        let mut found = BTreeSet::new();
        for record in log.chunks(RECORD as usize) {
            assert!(self.records.contains_key(record), "the log has a torn record");
            assert!(found.insert(record), "the log has a record twice");
        }
        let lost = self.records.iter().filter(|(record, is)| **is && !found.contains(&record[..]));
        assert_eq!(lost.count(), 0, "acknowledged records are missing from the log");
    }

    fn delete_everything(&self) {
        let mut session = self.start();
        for (index, path) in self.list(&mut session).into_iter().enumerate() {
            if index % 4 == 3 {
                let request = format!("DELETE {}", self.url(&path));
                let response = self.launcher.cluster.request(1 + index % NODES, &request, b"");
                assert!(response.status < 300, "{path} cannot be deleted: {}", response.text());
            } else {
                let unlink = Op::Path(path, PathOp::Unlink);
                assert_eq!(session.request(Actor::main(index % NODES), &unlink), "ok", "{unlink}");
            }
        }
        assert_eq!(self.list(&mut session), BTreeSet::new(), "all files were deleted");
        assert!(session.exit().iter().all(Result::is_ok), "a call that deletes should succeed");
    }
}

/// The acknowledged bytes must be there. Any other byte is what was written, or part of a hole.
fn verify_file(path: &str, file: &FileState, found: &[u8]) {
    let (durable, written) = (file.durable.unwrap_or(0), &file.written);
    let sizes = format!("{} bytes, {durable} acknowledged, after {:#?}", found.len(), file.history);
    assert!((durable..=written.len()).contains(&found.len()), "{path} has {sizes}");
    assert!(found[..durable] == written[..durable], "{path} has wrong data: {sizes}");
    let mut rest = found.iter().zip(written).skip(durable);
    assert!(rest.all(|(a, b)| a == b || *a == 0), "{path} has bytes that nobody wrote: {sizes}");
}

/// The interpreter's response to `digest`.
fn digest_of(bytes: &[u8]) -> String {
    let (mut hash, mut zeros) = (2_166_136_261_u32, 0);
    for byte in bytes {
        hash = (hash ^ u32::from(*byte)).wrapping_mul(16_777_619);
        zeros += usize::from(*byte == 0);
    }
    format!("ok count={} zeros={zeros} hash={hash}", bytes.len())
}
