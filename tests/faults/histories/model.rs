//! Sequential specifications of the data types, for the linearizability checker.

use std::hash::{DefaultHasher, Hash, Hasher};

use porcupine_rs::Model;

/// A value that was never written.
pub const MISSING: u64 = 0;

/// A value that is written as a whole and read.
#[derive(Debug, Clone)]
pub struct Register;

/// The outcome of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PutOutcome {
    /// Succeeded, with the value's new tag.
    Done(u64),
    /// The expected tag did not match.
    Rejected,
    /// It may or may not have taken effect.
    Unknown,
}

/// An operation on a register. Each write has a unique value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RegisterOp {
    /// A read, with the tag that it returned.
    Get { value: u64, tag: u64 },
    /// A write, which may be conditional on a tag.
    Put { value: u64, only: Option<u64>, outcome: PutOutcome },
}

impl Model for Register {
    /// The value, and its tag if a client has seen that.
    type State = (u64, Option<u64>);
    type Op = RegisterOp;
    type Metadata = ();

    fn init() -> Self::State {
        (MISSING, Some(MISSING))
    }

    fn step(state: &Self::State, op: &Self::Op) -> (bool, Self::State) {
        let (now, known) = *state;
        match *op {
            RegisterOp::Get { value, tag } => {
                (value == now && known.is_none_or(|known| known == tag), (value, Some(tag)))
            }
            RegisterOp::Put { value, only, outcome } => {
                // A client can only send a tag that it has received, so the tag is known.
                let fits = only.is_none_or(|only| known == Some(only));
                match outcome {
                    PutOutcome::Done(tag) => (fits, (value, Some(tag))),
                    PutOutcome::Rejected => (!fits, *state),
                    PutOutcome::Unknown if fits => (true, (value, None)),
                    PutOutcome::Unknown => (true, *state),
                }
            }
        }
    }
}

/// A value that elements are appended to.
#[derive(Debug, Clone)]
pub struct List;

/// An operation on a list. A read is represented by its length and hash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListOp {
    /// An append, with its position in the longest read. Every valid read is a prefix of that one,
    /// so this prunes the search without excluding a valid order.
    Append { id: u64, at: Option<usize> },
    /// A read of the whole list.
    Read { count: usize, hash: u64 },
}

impl Model for List {
    type State = (usize, u64);
    type Op = ListOp;
    type Metadata = ();

    fn init() -> Self::State {
        (0, 0)
    }

    fn step(state: &Self::State, op: &Self::Op) -> (bool, Self::State) {
        match *op {
            ListOp::Append { id, at } => {
                (at.is_none_or(|at| at == state.0), (state.0 + 1, chained(state.1, id)))
            }
            ListOp::Read { count, hash } => ((count, hash) == *state, *state),
        }
    }
}

/// The hash of a list after an append.
pub fn chained(hash: u64, id: u64) -> u64 {
    let mut hasher = DefaultHasher::new();
    (hash, id).hash(&mut hasher);
    hasher.finish()
}

/// A count and its last writer, which are changed under the value's global lock.
#[derive(Debug, Clone)]
pub struct Counter;

/// An operation on a counter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CounterOp {
    /// An increment, with the resulting count and the previous writer if those are known.
    Add {
        id: u64,
        reported: Option<(u64, u64)>,
    },
    /// An overwrite without the lock, which is rejected while a call holds the write lock.
    Set {
        id: u64,
        count: u64,
    },
    Read {
        count: u64,
        last: u64,
    },
}

impl Model for Counter {
    type State = (u64, u64);
    type Op = CounterOp;
    type Metadata = ();

    fn init() -> Self::State {
        (0, MISSING)
    }

    fn step(state: &Self::State, op: &Self::Op) -> (bool, Self::State) {
        let (count, last) = *state;
        match *op {
            CounterOp::Add { id, reported } => {
                let fits = reported.is_none_or(|reported| reported == (count + 1, last));
                (fits, (count + 1, id))
            }
            CounterOp::Set { id, count } => (true, (count, id)),
            CounterOp::Read { count: seen, last: who } => ((seen, who) == *state, *state),
        }
    }
}
