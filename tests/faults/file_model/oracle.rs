//! Runs steps on Linux, and turns them into phases whose responses a cluster must reproduce.
//!
//! A change whose effect would depend on timing is skipped. An observation that depends on timing
//! is kept, because it fills caches, but its undetermined fields are not compared.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::lookup::{self, Lookup};
use super::op::{Actor, FdOp, Lock, LockCommand, LockFamily, LockMode, Op, PathOp, Span, Step};
use super::op::{Whence, field, is_ok};
use super::schedule::{Access, Line, Phase, Resource, Schedule};
use super::session::{Launcher, Layout, NO_RESPONSE, Session};
use super::visibility::{Change, ChangeKind, Visibility};

/// The fields that describe the bytes of a read.
const BYTES: [&str; 3] = ["count", "zeros", "hash"];

/// What Linux made of a program.
pub struct Expectation {
    pub phases: Vec<Phase>,
    /// The final contents of the regular files.
    pub files: Vec<(String, Vec<u8>)>,
}

/// An open file description.
#[derive(Clone, Copy)]
struct Description {
    file: u64,
    /// `None` while it depends on timing.
    offset: Option<u64>,
    append: bool,
    /// Opened with `O_SYNC` or `O_DSYNC`.
    sync: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum LockOwner {
    Process(usize),
    Flock(usize),
    Ofd(usize),
}

/// A file or directory that has been opened.
struct Inode {
    /// Tells the size, and keeps the inode number from being reused.
    handle: File,
    visibility: Visibility,
    /// Locks that are certainly held. An unlock forgets each lock that it touches.
    locks: Vec<(LockOwner, Span)>,
    /// All owners that have ever held a shared lock.
    readers: Vec<LockOwner>,
}

/// The effects of an operation on the schedule.
#[derive(Default)]
struct Footprint {
    claims: Vec<(Resource, Access)>,
    undetermined: Vec<&'static str>,
}

pub struct Oracle {
    session: Session,
    root: tempfile::TempDir,
    processes: usize,
    /// The description in each slot of each process.
    slots: BTreeMap<(usize, usize), usize>,
    descriptions: Vec<Description>,
    inodes: HashMap<u64, Inode>,
    schedule: Schedule,
    /// Of the operation that is being performed.
    footprint: Footprint,
}

impl Oracle {
    pub fn start(launcher: &Launcher, layout: &Layout) -> Self {
        let root = tempfile::tempdir().expect("a temporary directory should be created");
        Self {
            session: launcher.native(layout, root.path()),
            root,
            processes: layout.nodes.len(),
            slots: BTreeMap::new(),
            descriptions: Vec::new(),
            inodes: HashMap::new(),
            schedule: Schedule::default(),
            footprint: Footprint::default(),
        }
    }

    pub fn root(&self) -> &Path {
        self.root.path()
    }

    /// The size of the file in a slot, if the slot is in use; 0 for a directory.
    pub fn size(&self, process: usize, slot: usize) -> Option<u64> {
        let file = self.descriptions[*self.slots.get(&(process, slot))?].file;
        let status = self.inodes[&file].handle.metadata().expect("fstat should succeed");
        Some(if status.is_dir() { 0 } else { status.len() })
    }

    /// Performs a step. Returns false if it was skipped.
    pub fn perform(&mut self, step: &Step) -> bool {
        match step {
            Step::One(actor, op) => return self.one(*actor, op),
            Step::Script(phases) => phases.iter().for_each(|phase| self.race(phase)),
            Step::Pause(milliseconds) => self.schedule.pause(*milliseconds),
            Step::ReadBack => {
                for (process, slot) in self.slots.clone().into_keys() {
                    self.one(Actor::main(process), &Op::Fd(slot, FdOp::Close));
                }
                self.schedule.barrier();
                for path in lookup::files(self.root()) {
                    // Files that a script created are not tracked yet.
                    self.track(&path);
                    for process in 0..self.processes {
                        self.one(Actor::main(process), &Op::Path(path.clone(), PathOp::Digest));
                    }
                }
            }
        }
        true
    }

    /// Lists the whole tree in every process, and lets the processes exit.
    pub fn finish(mut self) -> Expectation {
        let walk = |process| (Actor::main(process), Op::Text("walk".to_owned()));
        self.race(&(0..self.processes).map(walk).collect::<Vec<_>>());
        for exit in self.session.exit() {
            exit.expect("the native interpreter should exit with 0");
        }
        let read = |path: String| {
            let bytes = std::fs::read(self.root.path().join(&path));
            (path, bytes.expect("the file should be readable"))
        };
        let files = lookup::files(self.root.path()).into_iter().map(read).collect();
        Expectation { phases: self.schedule.finish(), files }
    }

    fn race(&mut self, ops: &[(Actor, Op)]) {
        let responses = self.session.run(ops.iter().map(|(actor, op)| (*actor, op)));
        let line = |((actor, op), expected): (&(Actor, Op), String)| {
            assert_ne!(expected, NO_RESPONSE, "the native interpreter should response `{op}`");
            Line { actor: *actor, op: op.clone(), expected, undetermined: Vec::new() }
        };
        self.schedule.add_race(ops.iter().zip(responses).map(line).collect());
    }

    fn one(&mut self, actor: Actor, op: &Op) -> bool {
        let response = match op {
            Op::Fd(slot, op) => self.on_descriptor(actor, *slot, op),
            Op::Path(path, op) => self.on_path(actor, path, op),
            Op::Text(text) => unreachable!("`{text}` is only allowed in a script"),
        };
        let Footprint { claims, undetermined } = std::mem::take(&mut self.footprint);
        let Some(expected) = response else { return false };
        assert_ne!(expected, NO_RESPONSE, "the native interpreter should response `{op}`");
        self.schedule.add(Line { actor, op: op.clone(), expected, undetermined }, claims);
        true
    }

    fn claim(&mut self, resource: Resource, access: Access) {
        self.footprint.claims.push((resource, access));
    }

    fn mask_unless(&mut self, is_determined: bool, fields: &[&'static str]) {
        if !is_determined {
            self.footprint.undetermined.extend(fields);
        }
    }

    /// Begins to track what a path leads to, if it is new. Returns its inode number.
    fn track(&mut self, path: &str) -> u64 {
        let handle = File::open(self.root().join(path)).expect("the interpreter has opened it");
        let file = handle.metadata().expect("fstat should succeed").ino();
        let (visibility, locks, readers) = Default::default();
        self.inodes.entry(file).or_insert(Inode { handle, visibility, locks, readers });
        file
    }

    fn inode(&mut self, file: u64) -> &mut Inode {
        self.inodes.get_mut(&file).expect("every file was opened when it was created")
    }

    fn revalidate(&mut self, process: usize, file: u64) {
        self.claim(Resource::File(file), Access::Read);
        self.claim(Resource::Cache { file, process }, Access::Exclusive);
        self.inode(file).visibility.revalidate(process);
    }

    fn flush(&mut self, file: u64, selects: impl Fn(&Change) -> bool) {
        let spans = self.inode(file).visibility.flush(selects);
        self.claim(Resource::File(file), Access::Write(spans));
    }
}

/// Operations on descriptors.
impl Oracle {
    /// Returns the response of Linux, or `None` if the operation is skipped.
    fn on_descriptor(&mut self, actor: Actor, slot: usize, op: &FdOp) -> Option<String> {
        let process = actor.process;
        let (id, size) = (*self.slots.get(&(process, slot))?, self.size(process, slot)?);
        if !self.has_determined_effect(process, id, op) {
            return None;
        }
        let response = self.session.request(actor, &Op::Fd(slot, op.clone()));
        let Description { file, offset, .. } = self.descriptions[id];
        let count = field(&response, "count").unwrap_or(0);
        self.claim(Resource::Slot { process, slot }, Access::Read);
        self.claim(Resource::Cache { file, process }, Access::Read);
        let moves = matches!(op, FdOp::Write { .. } | FdOp::Read { .. } | FdOp::Seek { .. });
        let changes = moves || matches!(op, FdOp::SetAppend(_));
        self.claim(
            Resource::Description(id),
            if changes { Access::Exclusive } else { Access::Read },
        );
        match *op {
            FdOp::Lock(lock) => self.lock(process, id, lock, &response),
            FdOp::Seek { whence, .. } => self.seek(process, id, whence, &response),
            _ if !is_ok(&response) => {}
            FdOp::Close => self.close(process, slot),
            FdOp::Dup { to } => {
                self.close(process, to);
                self.slots.insert((process, to), id);
            }
            FdOp::SetAppend(on) => self.descriptions[id].append = on,
            FdOp::Write { .. } | FdOp::Pwrite { .. } if count == 0 => {}
            FdOp::Write { len, .. } => {
                let end = self.write(process, id, size, Span::range(offset.unwrap_or(0), len));
                self.descriptions[id].offset = end;
            }
            FdOp::Pwrite { span, .. } => drop(self.write(process, id, size, span)),
            FdOp::Read { len } => {
                let is_known = self.read(process, file, offset.map(|at| Span::range(at, len)));
                self.descriptions[id].offset = offset.filter(|_| is_known).map(|at| at + count);
            }
            FdOp::Pread { start, len } => {
                self.read(process, file, Some(Span::range(start, len)));
            }
            FdOp::Truncate { len } => self.truncate(process, file, size, len),
            FdOp::Allocate { len } => {
                self.claim(Resource::File(file), Access::Exclusive);
                if len > size {
                    self.inode(file).visibility.record(Change {
                        kind: ChangeKind::Resize,
                        process,
                        unflushed: None,
                        span: Span::range(size, len - size),
                        resizes_from: Some(size),
                    });
                }
            }
            FdOp::Sync { .. } => self.flush(file, |change| change.process == process),
            FdOp::Stat => self.stat(process, file),
        }
        Some(response)
    }

    fn has_determined_effect(&self, process: usize, id: usize, op: &FdOp) -> bool {
        let Description { file, offset, append, .. } = self.descriptions[id];
        let Inode { handle, visibility, .. } = &self.inodes[&file];
        match *op {
            FdOp::Write { .. } | FdOp::Pwrite { .. } if append => visibility.may_append(process),
            FdOp::Write { len, .. } => {
                offset.is_some_and(|at| visibility.may_write(process, Span::range(at, len)))
            }
            FdOp::Pwrite { span, .. } => visibility.may_write(process, span),
            FdOp::Truncate { len } => visibility.may_write(process, Span::tail(len)),
            FdOp::Allocate { .. } => visibility.knows_size(process),
            // Offsets in a directory depend on the file system.
            FdOp::Seek { .. } if handle.metadata().is_ok_and(|status| status.is_dir()) => false,
            // A negative offset fails or not, depending on the position that it is added to.
            FdOp::Seek { offset: ..0, whence: Whence::Current } => offset.is_some(),
            FdOp::Seek { offset: ..0, whence: Whence::End } => visibility.knows_size(process),
            _ => true,
        }
    }

    fn close(&mut self, process: usize, slot: usize) {
        self.claim(Resource::Slot { process, slot }, Access::Exclusive);
        let Some(id) = self.slots.remove(&(process, slot)) else { return };
        let file = self.descriptions[id].file;
        self.flush(file, |change| change.unflushed == Some(id));
        self.unlock(process, file, LockOwner::Process(process), Span::tail(0));
    }

    /// Records a write to a file of `size` bytes. Returns where it ends, if the process knows.
    fn write(&mut self, process: usize, id: usize, size: u64, span: Span) -> Option<u64> {
        let Description { file, append, sync, .. } = self.descriptions[id];
        let unflushed = (!sync).then_some(id);
        if append {
            self.claim(Resource::File(file), Access::Exclusive);
            let visibility = &mut self.inode(file).visibility;
            let (kind, resizes_from) = (ChangeKind::Resize, Some(size));
            visibility.record(Change {
                kind,
                process,
                unflushed,
                span: Span::tail(size),
                resizes_from,
            });
            return visibility.knows_size(process).then_some(size + span.len);
        }
        self.claim(Resource::File(file), Access::Write(vec![span]));
        let (kind, resizes_from) = (ChangeKind::Write, (span.end() > size).then_some(size));
        self.inode(file).visibility.record(Change { kind, process, unflushed, span, resizes_from });
        Some(span.end())
    }

    /// Records a read of a range, if that is known. Returns whether its result is determined.
    fn read(&mut self, process: usize, file: u64, range: Option<Span>) -> bool {
        self.claim(Resource::File(file), Access::Read);
        let is_known = range.is_some_and(|at| self.inode(file).visibility.knows_bytes(process, at));
        self.mask_unless(is_known, &BYTES);
        is_known
    }

    fn seek(&mut self, process: usize, id: usize, whence: Whence, response: &str) {
        let Description { file, offset, .. } = self.descriptions[id];
        let is_known = match whence {
            Whence::Start => true,
            Whence::Current => offset.is_some(),
            Whence::End => {
                self.revalidate(process, file);
                self.inode(file).visibility.knows_size(process)
            }
        };
        self.mask_unless(is_known, &["offset"]);
        if is_ok(response) {
            self.descriptions[id].offset = field(response, "offset").filter(|_| is_known);
        }
    }

    fn truncate(&mut self, process: usize, file: u64, size: u64, len: u64) {
        self.claim(Resource::File(file), Access::Exclusive);
        self.inode(file).visibility.truncate(process, size, len);
    }

    fn stat(&mut self, process: usize, file: u64) {
        self.revalidate(process, file);
        let is_known = self.inode(file).visibility.knows_size(process);
        self.mask_unless(is_known, &["size"]);
    }

    fn lock(&mut self, process: usize, id: usize, lock: Lock, response: &str) {
        let file = self.descriptions[id].file;
        if lock.command == LockCommand::Test {
            self.claim(Resource::File(file), Access::Read);
            // Any one of several conflicting locks may be reported. One byte has one exclusive
            // lock, or shared locks only.
            let is_unique =
                field(response, "exclusive") == Some(1) || self.inode(file).readers.len() < 2;
            self.mask_unless(lock.len == 1, &["exclusive"]);
            return self.mask_unless(lock.len == 1 && is_unique, &["ofd", "start", "length"]);
        }
        self.claim(Resource::File(file), Access::Exclusive);
        let owner = match lock.family {
            LockFamily::Fcntl => LockOwner::Process(process),
            LockFamily::Flock => LockOwner::Flock(id),
            LockFamily::Ofd => LockOwner::Ofd(id),
        };
        if is_ok(response) && lock.mode != LockMode::Unlock {
            self.revalidate(process, file);
            let inode = self.inode(file);
            inode.locks.push((owner, lock.span()));
            if lock.mode == LockMode::Shared && !inode.readers.contains(&owner) {
                inode.readers.push(owner);
            }
        } else if is_ok(response) {
            self.unlock(process, file, owner, lock.span());
        } else if lock.family == LockFamily::Flock {
            self.inode(file).locks.retain(|(holder, _)| *holder != owner);
        }
    }

    fn unlock(&mut self, process: usize, file: u64, owner: LockOwner, range: Span) {
        let locks = &mut self.inode(file).locks;
        let before = locks.len();
        locks.retain(|(holder, span)| *holder != owner || !span.overlaps(range));
        if locks.len() < before {
            self.flush(file, |change| change.process == process);
        }
    }
}

/// Operations on paths.
impl Oracle {
    /// Returns the response of Linux, or `None` if the operation is skipped.
    fn on_path(&mut self, actor: Actor, path: &str, op: &PathOp) -> Option<String> {
        use PathOp::{Digest, List, Open, Stat, Truncate};
        let process = actor.process;
        let follows = matches!(op, Open { .. } | Truncate { .. } | Stat | Digest | List);
        let found = self.look_up(path, follows);
        let target = match op {
            PathOp::Rename { to } | PathOp::Link { to } => Some(self.look_up(to, false)),
            _ => None,
        };
        let cut = match op {
            Open { slot, .. } if self.slots.contains_key(&(process, *slot)) => return None,
            Open { flags, .. } if flags.contains("O_TRUNC") => Some(0),
            Truncate { len } => Some(*len),
            _ => None,
        };
        let cut = cut.zip(found.file());
        if let Some((len, (file, _))) = cut
            && !self.inode(file).visibility.may_write(process, Span::tail(len))
        {
            return None;
        }
        if matches!(op, List | PathOp::Rmdir | PathOp::Rename { .. })
            && let Some(entry) = &target.as_ref().unwrap_or(&found).entry
        {
            self.claim(Resource::Listing { directory: entry.ino() }, Access::Read);
        }
        if let Open { slot, .. } = *op {
            self.claim(Resource::Slot { process, slot }, Access::Exclusive);
        }
        let response = self.session.request(actor, &Op::Path(path.to_owned(), op.clone()));
        if is_ok(&response) {
            if let Some((len, (file, size))) = cut {
                self.truncate(process, file, size, len);
            }
            match op {
                Open { slot, flags } => self.open((process, *slot), path, flags, &found),
                _ => self.record_path(process, op, &found, target.as_ref()),
            }
        }
        Some(response)
    }

    fn record_path(&mut self, process: usize, op: &PathOp, found: &Lookup, to: Option<&Lookup>) {
        let file = found.file().map(|(file, _)| file);
        match (op, file) {
            (PathOp::Stat | PathOp::Lstat, Some(file)) => self.stat(process, file),
            (PathOp::Lstat, None) => {
                let entry = found.entry.as_ref().expect("lstat succeeded");
                self.claim(Resource::File(entry.ino()), Access::Read);
            }
            (PathOp::Digest, Some(file)) => {
                self.revalidate(process, file);
                self.read(process, file, Some(Span::tail(0)));
                // It closes a descriptor, which releases the process's locks.
                let locks = &mut self.inode(file).locks;
                locks.retain(|(owner, _)| *owner != LockOwner::Process(process));
                self.claim(Resource::File(file), Access::Exclusive);
            }
            (PathOp::Rename { .. } | PathOp::Link { .. }, _) => {
                let to = to.expect("the operation has two paths");
                // Renaming a file to another name of itself does nothing.
                if let Some(file) = file.filter(|_| found.file() != to.file()) {
                    self.flush(file, |change| change.process == process);
                }
                self.change_name(found);
                self.change_name(to);
            }
            (PathOp::Symlink { .. } | PathOp::Unlink | PathOp::Mkdir | PathOp::Rmdir, _) => {
                self.change_name(found);
            }
            _ => {}
        }
    }

    fn look_up(&mut self, path: &str, follow: bool) -> Lookup {
        let found = Lookup::of(self.root(), path, follow);
        for (directory, name) in found.names.iter().cloned() {
            self.claim(Resource::Name { directory, name }, Access::Read);
        }
        found
    }

    /// Records that the last name of a path was created, replaced or removed.
    fn change_name(&mut self, found: &Lookup) {
        let (directory, name) = found.names.last().cloned().expect("the path has a name");
        self.claim(Resource::Name { directory, name }, Access::Exclusive);
        self.claim(Resource::Listing { directory }, Access::Write(Vec::new()));
        if let Some(entry) = &found.entry {
            self.claim(Resource::File(entry.ino()), Access::Exclusive);
        }
    }

    fn open(&mut self, (process, slot): (usize, usize), path: &str, flags: &str, found: &Lookup) {
        if found.entry.is_none() {
            self.change_name(found);
        }
        let file = self.track(path);
        self.revalidate(process, file);
        self.slots.insert((process, slot), self.descriptions.len());
        let (append, sync) = (flags.contains("O_APPEND"), flags.contains("SYNC"));
        self.descriptions.push(Description { file, offset: Some(0), append, sync });
    }
}
