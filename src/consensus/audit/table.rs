//! The replicated events, and which of them are evicted.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use faasm_wire::consensus::audit::{AuditBatch, AuditEvent, AuditOutcome};
use faasm_wire::consensus::{CommandResponse, RequestId};
use serde::{Deserialize, Serialize};

use crate::rejection::InvalidMetadata;

/// Retained changes: about 3 MB, which every node keeps in memory and every snapshot contains.
pub const MAX_CHANGES: usize = 10_000;
/// Retained events of denied and failed requests.
pub const MAX_FAILURES: usize = 2_000;
/// Repeats of a failure or a bulk change within this time of the first are counted in its event.
const REPEAT_WINDOW_MS: u64 = 10 * 60_000;
/// How many of a user's latest events are compared with a new one.
const REPEAT_SEARCH_DEPTH: usize = 256;

/// One command can change all actors of a function, which must not evict the user's other events.
/// No such request succeeds before protocol version 13, so earlier builds compute the same table.
fn is_bulk_change(event: &AuditEvent) -> bool {
    event.outcome == AuditOutcome::Ok && event.action.starts_with("actor.")
}

/// Events by user, oldest first. When it is full, the user with the most events loses one, so that
/// nobody can erase the events of others by causing new ones.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct EventRing {
    users: BTreeMap<String, Arc<VecDeque<Arc<AuditEvent>>>>,
    len: usize,
}

impl EventRing {
    fn push(&mut self, event: AuditEvent, capacity: usize) {
        Arc::make_mut(self.users.entry(event.user.clone()).or_default()).push_back(Arc::new(event));
        self.len += 1;
        if self.len <= capacity {
            return;
        }
        let largest = self.users.iter_mut().max_by_key(|(_, events)| {
            (events.len(), std::cmp::Reverse(events.front().map(|oldest| oldest.time_ms)))
        });
        let (user, events) = largest.expect("a full ring has events");
        Arc::make_mut(events).pop_front();
        self.len -= 1;
        if events.is_empty() {
            let user = user.clone();
            self.users.remove(&user);
        }
    }

    /// Counts `event` in a recent one that it repeats. Returns `false` if there is none.
    fn absorb(&mut self, event: &AuditEvent) -> bool {
        let Some(events) = self.users.get_mut(&event.user) else { return false };
        let mut recent = Arc::make_mut(events).iter_mut().rev().take(REPEAT_SEARCH_DEPTH);
        let first = recent.find(|first| {
            event.is_repeat_of(first) && event.time_ms.abs_diff(first.time_ms) < REPEAT_WINDOW_MS
        });
        first.map(|first| Arc::make_mut(first).absorb(event)).is_some()
    }

    fn iter(&self) -> impl Iterator<Item = &AuditEvent> {
        self.users.values().flat_map(|events| events.iter().map(Arc::as_ref))
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AuditTable {
    changes: EventRing,
    failures: EventRing,
    /// For each node id, the incarnation and the number of its last batch.
    last_batches: BTreeMap<u64, (u64, u64)>,
}

/// The table's section of a snapshot.
#[derive(Serialize, Deserialize)]
struct AuditSection<Event> {
    events: Vec<Event>,
    last_batches: BTreeMap<u64, (u64, u64)>,
}

impl AuditTable {
    /// All events, in no particular order.
    pub fn events(&self) -> impl Iterator<Item = &AuditEvent> {
        self.changes.iter().chain(self.failures.iter())
    }

    /// Applies an [`AuditBatch`] in JSON form.
    pub(crate) fn apply(&mut self, id: RequestId, json: &str) -> CommandResponse {
        let batch: AuditBatch = match serde_json::from_str(json) {
            Ok(batch) => batch,
            Err(error) => {
                return CommandResponse::Rejected(format!("invalid audit events: {error}"));
            }
        };
        let position = (id.incarnation.0, batch.number);
        if self.last_batches.get(&id.node.0).is_some_and(|last| position <= *last) {
            return CommandResponse::Done;
        }
        self.last_batches.insert(id.node.0, position);
        for event in batch.events {
            let is_absorbed = match event.is_change() {
                true => is_bulk_change(&event) && self.changes.absorb(&event),
                false => self.failures.absorb(&event),
            };
            if !is_absorbed {
                self.push(event);
            }
        }
        CommandResponse::Done
    }

    fn push(&mut self, event: AuditEvent) {
        match event.is_change() {
            true => self.changes.push(event, MAX_CHANGES),
            false => self.failures.push(event, MAX_FAILURES),
        }
    }

    /// Encodes the table for a snapshot, unless it is empty.
    pub(crate) fn section(&self) -> Option<Vec<u8>> {
        let section = AuditSection {
            events: self.events().collect(),
            last_batches: self.last_batches.clone(),
        };
        (!self.last_batches.is_empty())
            .then(|| serde_json::to_vec(&section).expect("events have only strings and numbers"))
    }

    pub(crate) fn from_section(bytes: &[u8]) -> Result<Self, InvalidMetadata> {
        let AuditSection { events, last_batches } = serde_json::from_slice(bytes)
            .map_err(|error| InvalidMetadata::Section("audit log", error))?;
        let mut table = Self { last_batches, ..Self::default() };
        events.into_iter().for_each(|event| table.push(event));
        Ok(table)
    }
}
