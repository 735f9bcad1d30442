//! Deduplication of writes. The outcome of each write is stored under its session and number, so
//! that a retry gets the same response from any primary.

use std::collections::{BTreeMap, BTreeSet};

use crate::wire::consensus::SessionId;
use crate::wire::state::{WRITE_WINDOW, WriteId, WriteOutcome};

/// The stored write outcomes of one session.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WriterSession {
    /// The client has received the outcomes of all writes with lower numbers.
    pub settled: u64,
    /// Outcomes by write number.
    pub answers: BTreeMap<u64, WriteOutcome>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteStatus {
    New,
    /// The write was already applied, with this outcome.
    Done(WriteOutcome),
    /// The client has already acknowledged the write's outcome, or the number is invalid or too far
    /// ahead.
    Outside,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WriterSessions {
    pub all: BTreeMap<SessionId, WriterSession>,
    /// Sessions that changed since the last checkpoint.
    pub dirty: BTreeSet<SessionId>,
}

impl WriterSessions {
    pub fn find(&self, id: &WriteId) -> WriteStatus {
        if id.number == 0 || id.settled > id.number || id.number - id.settled >= WRITE_WINDOW {
            return WriteStatus::Outside;
        }
        let Some(session) = self.all.get(&id.session) else { return WriteStatus::New };
        match session.answers.get(&id.number) {
            Some(written) => WriteStatus::Done(written.clone()),
            None if id.number < session.settled => WriteStatus::Outside,
            None => WriteStatus::New,
        }
    }

    /// Whether the write's outcome is stored or has been acknowledged.
    pub fn has(&self, id: &WriteId) -> bool {
        let session = self.all.get(&id.session);
        session.is_some_and(|session| {
            id.number < session.settled || session.answers.contains_key(&id.number)
        })
    }

    /// Stores an outcome, and discards those that the client has acknowledged.
    pub fn keep(&mut self, id: &WriteId, written: WriteOutcome) {
        let session = self.all.entry(id.session).or_default();
        if id.settled > session.settled {
            session.settled = id.settled;
            while session.answers.first_entry().is_some_and(|first| *first.key() < id.settled) {
                session.answers.pop_first();
            }
        }
        if id.number >= session.settled {
            session.answers.insert(id.number, written);
        }
        self.dirty.insert(id.session);
    }

    pub fn forget(&mut self, session: SessionId) {
        if self.all.remove(&session).is_some() {
            self.dirty.insert(session);
        }
    }
}
