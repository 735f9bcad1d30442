//! Deduplication of writes. The outcome of each write is stored under its session and number, so
//! that a retry gets the same response from any primary.

use std::collections::{BTreeMap, BTreeSet};

use faasm_wire::consensus::SessionId;
use faasm_wire::state::{WRITE_WINDOW, WriteId, WriteOutcome};

/// The stored write outcomes of one session.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WriterSession {
    /// The client has received the outcomes of all writes with lower numbers.
    pub acknowledged_below: u64,
    /// Outcomes by write number.
    pub outcomes: BTreeMap<u64, WriteOutcome>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteStatus {
    New,
    /// The write was already applied, with this outcome.
    Done(WriteOutcome),
    /// The client has already acknowledged the write's outcome, or the number is invalid or too far
    /// ahead.
    OutsideWindow,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WriterSessions {
    pub all: BTreeMap<SessionId, WriterSession>,
    /// Sessions that changed since the last checkpoint.
    pub dirty: BTreeSet<SessionId>,
}

impl WriterSessions {
    pub fn status(&self, id: &WriteId) -> WriteStatus {
        if id.number == 0
            || id.acknowledged_below > id.number
            || id.number - id.acknowledged_below >= WRITE_WINDOW
        {
            return WriteStatus::OutsideWindow;
        }
        let Some(session) = self.all.get(&id.session) else { return WriteStatus::New };
        match session.outcomes.get(&id.number) {
            Some(outcome) => WriteStatus::Done(outcome.clone()),
            None if id.number < session.acknowledged_below => WriteStatus::OutsideWindow,
            None => WriteStatus::New,
        }
    }

    /// Whether the write's outcome is stored or has been acknowledged.
    pub fn contains(&self, id: &WriteId) -> bool {
        let session = self.all.get(&id.session);
        session.is_some_and(|session| {
            id.number < session.acknowledged_below || session.outcomes.contains_key(&id.number)
        })
    }

    /// Stores an outcome, and discards those that the client has acknowledged.
    pub fn record(&mut self, id: &WriteId, outcome: WriteOutcome) {
        let session = self.all.entry(id.session).or_default();
        if id.acknowledged_below > session.acknowledged_below {
            session.acknowledged_below = id.acknowledged_below;
            while session
                .outcomes
                .first_entry()
                .is_some_and(|first| *first.key() < id.acknowledged_below)
            {
                session.outcomes.pop_first();
            }
        }
        if id.number >= session.acknowledged_below {
            session.outcomes.insert(id.number, outcome);
        }
        self.dirty.insert(id.session);
    }

    pub fn remove(&mut self, session: SessionId) {
        if self.all.remove(&session).is_some() {
            self.dirty.insert(session);
        }
    }
}
