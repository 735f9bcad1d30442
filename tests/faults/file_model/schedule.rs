//! Divides a sequence of operations into phases, with a barrier only where two actors conflict.
//!
//! The operations of different actors in a phase commute, so running them concurrently must give
//! the responses that Linux gave when it ran them one after the other.

use super::op::{Actor, Op, Span};

/// Something that operations use. Files and directories are identified by inode numbers.
#[derive(PartialEq, Eq)]
pub enum Resource {
    Name {
        directory: u64,
        name: String,
    },
    Listing {
        directory: u64,
    },
    File(u64),
    /// What a process has cached of a file.
    Cache {
        file: u64,
        process: usize,
    },
    Slot {
        process: usize,
        slot: usize,
    },
    /// The offset and the flags of an open file description.
    Description(usize),
}

pub enum Access {
    Read,
    /// Commutes with other writes, unless their spans overlap.
    Write(Vec<Span>),
    Exclusive,
}

impl Access {
    fn commutes_with(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Read, Self::Read) => true,
            (Self::Write(ours), Self::Write(theirs)) => {
                !ours.iter().any(|a| theirs.iter().any(|b| a.overlaps(*b)))
            }
            _ => false,
        }
    }
}

/// An operation with the response of Linux.
pub struct Line {
    pub actor: Actor,
    pub op: Op,
    pub expected: String,
    /// The fields of the response that depend on timing.
    pub undetermined: Vec<&'static str>,
}

impl Line {
    /// A response to this operation, with `?` for the value of each undetermined field.
    pub fn masked(&self, response: &str) -> String {
        let mask = |word: &str| match word.split_once('=') {
            Some((key, _)) if self.undetermined.contains(&key) => format!("{key}=?"),
            _ => word.to_owned(),
        };
        response.split(' ').map(mask).collect::<Vec<_>>().join(" ")
    }
}

/// What runs between two barriers. Each actor performs its lines in order.
#[derive(Default)]
pub struct Phase {
    pub lines: Vec<Line>,
    /// The actors race, so the responses are compared as a multiset.
    pub is_race: bool,
    /// Idle time before the phase, in milliseconds.
    pub pause: u64,
}

#[derive(Default)]
pub struct Schedule {
    phases: Vec<Phase>,
    current: Phase,
    claims: Vec<(Actor, Resource, Access)>,
}

impl Schedule {
    pub fn add(&mut self, line: Line, claims: Vec<(Resource, Access)>) {
        let conflicts = |(resource, access): &(Resource, Access)| {
            self.claims.iter().any(|(actor, held, how)| {
                *actor != line.actor && held == resource && !how.commutes_with(access)
            })
        };
        if claims.iter().any(conflicts) {
            self.barrier();
        }
        self.claims.extend(claims.into_iter().map(|(what, how)| (line.actor, what, how)));
        self.current.lines.push(line);
    }

    pub fn add_race(&mut self, lines: Vec<Line>) {
        self.barrier();
        (self.current.lines, self.current.is_race) = (lines, true);
        self.barrier();
    }

    pub fn pause(&mut self, milliseconds: u64) {
        self.barrier();
        self.current.pause += milliseconds;
    }

    pub fn barrier(&mut self) {
        self.claims.clear();
        if !self.current.lines.is_empty() {
            self.phases.push(std::mem::take(&mut self.current));
        }
    }

    pub fn finish(mut self) -> Vec<Phase> {
        self.barrier();
        self.phases
    }
}
