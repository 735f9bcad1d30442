//! The operations of `tests/guests/threads/file_ops.c`, and the programs that are made of them.

use std::fmt;

/// The most processes in a program.
pub const PROCESSES: usize = 3;
/// The most threads in a process.
pub const THREADS: usize = 3;
/// Descriptor slots that the threads of a process share. Each thread has one more to itself.
pub const SLOTS: usize = 6;

/// A thread of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Actor {
    pub process: usize,
    pub thread: usize,
}

impl Actor {
    /// The first thread of a process.
    pub fn main(process: usize) -> Self {
        Self { process, thread: 0 }
    }

    /// The slot that no other thread uses.
    pub fn private_slot(self) -> usize {
        SLOTS + self.thread
    }
}

impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "p{}.t{}", self.process, self.thread)
    }
}

/// `count` ranges of `len` bytes that begin `stride` bytes apart.
#[derive(Debug, Clone, Copy)]
pub struct Span {
    pub start: u64,
    pub len: u64,
    pub stride: u64,
    pub count: u64,
}

impl Span {
    /// One range.
    pub fn range(start: u64, len: u64) -> Self {
        Self { start, len, stride: len.max(1), count: 1 }
    }

    /// Everything from `start` on.
    pub fn tail(start: u64) -> Self {
        Self::range(start, 1 << 60)
    }

    pub fn end(self) -> u64 {
        self.start + (self.count - 1) * self.stride + self.len
    }

    pub fn overlaps(self, other: Self) -> bool {
        let meets = |start: u64| {
            // The first range of `other` that ends after `start`.
            let first = (start + 1).saturating_sub(other.start + other.len).div_ceil(other.stride);
            first < other.count && other.start + first * other.stride < start + self.len
        };
        self.len > 0
            && other.len > 0
            && (0..self.count).any(|n| meets(self.start + n * self.stride))
    }

    /// Whether this is one range that includes all of `other`.
    pub fn covers(self, other: Self) -> bool {
        self.count == 1 && self.start <= other.start && other.end() <= self.end()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Whence {
    Start,
    Current,
    End,
}

/// The three kinds of advisory lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockFamily {
    Flock,
    Fcntl,
    Ofd,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockMode {
    Shared,
    Exclusive,
    Unlock,
}

/// `F_SETLK`, `F_SETLKW` and `F_GETLK`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockCommand {
    Try,
    Wait,
    Test,
}

/// A request for a lock. A `len` of 0 extends to the end of any file.
#[derive(Debug, Clone, Copy)]
pub struct Lock {
    pub family: LockFamily,
    pub mode: LockMode,
    pub command: LockCommand,
    pub start: u64,
    pub len: u64,
}

impl Lock {
    /// Locks or unlocks a whole file.
    pub fn whole(family: LockFamily, mode: LockMode, command: LockCommand) -> Self {
        Self { family, mode, command, start: 0, len: 0 }
    }

    pub fn span(self) -> Span {
        if self.len == 0 { Span::tail(self.start) } else { Span::range(self.start, self.len) }
    }
}

/// An operation on the descriptor in a slot. A `tag` selects the [`pattern`] that is written.
#[derive(Debug, Clone)]
pub enum FdOp {
    Close,
    Dup { to: usize },
    SetAppend(bool),
    Write { len: u64, tag: u32 },
    Pwrite { span: Span, tag: u32 },
    Read { len: u64 },
    Pread { start: u64, len: u64 },
    Seek { offset: i64, whence: Whence },
    Truncate { len: u64 },
    Allocate { len: u64 },
    Sync { data_only: bool },
    Stat,
    Lock(Lock),
}

/// An operation on a path.
#[derive(Debug, Clone)]
pub enum PathOp {
    Open { slot: usize, flags: String },
    Truncate { len: u64 },
    Stat,
    Lstat,
    Digest,
    Rename { to: String },
    Link { to: String },
    Symlink { target: String },
    Readlink,
    Unlink,
    Mkdir,
    Rmdir,
    List,
}

/// One line for the interpreter.
#[derive(Debug, Clone)]
pub enum Op {
    Fd(usize, FdOp),
    Path(String, PathOp),
    /// An operation that only occurs in scripts, so that nothing here needs to interpret it.
    Text(String),
}

impl Op {
    pub fn open(slot: usize, path: &str, flags: &str) -> Self {
        Self::Path(path.to_owned(), PathOp::Open { slot, flags: flags.to_owned() })
    }
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => f.write_str(text),
            Self::Fd(slot, op) => match op {
                FdOp::Close => write!(f, "close {slot}"),
                FdOp::Dup { to } => write!(f, "dup {slot} {to}"),
                FdOp::SetAppend(on) => write!(f, "setappend {slot} {on}"),
                FdOp::Write { len, tag } => write!(f, "write {slot} {len} {tag}"),
                FdOp::Pwrite { span: Span { start, len, stride, count }, tag } => {
                    write!(f, "pwrite {slot} {start} {len} {stride} {count} {tag}")
                }
                FdOp::Read { len } => write!(f, "read {slot} {len}"),
                FdOp::Pread { start, len } => write!(f, "pread {slot} {len} {start}"),
                FdOp::Seek { offset, whence } => write!(f, "lseek {slot} {offset} {whence:?}"),
                FdOp::Truncate { len } => write!(f, "ftruncate {slot} {len}"),
                FdOp::Allocate { len } => write!(f, "fallocate {slot} {len}"),
                FdOp::Sync { data_only: false } => write!(f, "fsync {slot}"),
                FdOp::Sync { data_only: true } => write!(f, "fdatasync {slot}"),
                FdOp::Stat => write!(f, "fstat {slot}"),
                FdOp::Lock(Lock { family, mode, command, start, len }) => {
                    let name = format!("{family:?}").to_lowercase();
                    write!(f, "{name} {slot} {mode:?} {command:?} {start} {len}")
                }
            },
            Self::Path(path, op) => match op {
                PathOp::Open { slot, flags } => write!(f, "open {slot} {path} {flags}"),
                PathOp::Truncate { len } => write!(f, "truncate {path} {len}"),
                PathOp::Rename { to } => write!(f, "rename {path} {to}"),
                PathOp::Link { to } => write!(f, "link {path} {to}"),
                PathOp::Symlink { target } => write!(f, "symlink {target} {path}"),
                plain => write!(f, "{} {path}", format!("{plain:?}").to_lowercase()),
            },
        }
    }
}

/// A part of a program. Any subsequence of a program's steps is a program too.
#[derive(Debug, Clone)]
pub enum Step {
    /// An operation, which is skipped if its effect would depend on timing.
    One(Actor, Op),
    /// Phases on files that no other step uses. The actors of a phase race, and the script is
    /// written so that the multiset of their responses is the same in every order.
    Script(Vec<Vec<(Actor, Op)>>),
    /// Idle time in milliseconds, in which background write-back and read leases take effect.
    Pause(u64),
    /// Closes all descriptors; then every process reads every file.
    ReadBack,
}

/// The bytes that a write with this tag writes.
pub fn pattern(tag: u32, len: u64) -> Vec<u8> {
    let mut state = tag.wrapping_mul(2_654_435_761);
    let next = |_| {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        state.to_be_bytes()[0] | 1
    };
    (0..len).map(next).collect()
}

/// A number in a response such as `ok count=5`.
pub fn field(response: &str, key: &str) -> Option<u64> {
    response.split(' ').find_map(|word| word.strip_prefix(key)?.strip_prefix('=')?.parse().ok())
}

pub fn is_ok(response: &str) -> bool {
    response.split(' ').next() == Some("ok")
}

#[test]
fn spans_overlap_exactly_when_they_share_a_byte() {
    let mut spans = Vec::new();
    for (start, len) in (0..5).flat_map(|start| (0..4).map(move |len| (start, len))) {
        for (gap, count) in [(1, 1), (1, 3), (2, 2), (4, 3)] {
            spans.push(Span { start, len, stride: len + gap, count });
        }
    }
    let bytes = |span: Span| {
        (0..span.count)
            .fold(0_u64, |set, n| set | ((1 << span.len) - 1) << (span.start + n * span.stride))
    };
    for (a, b) in spans.iter().flat_map(|a| spans.iter().map(move |b| (*a, *b))) {
        assert_eq!(a.overlaps(b), bytes(a) & bytes(b) != 0, "{a:?} and {b:?}");
    }
}
