//! Numbers this node's writes, so that primaries can deduplicate retries. A write also reports which
//! earlier ones of its session are settled. Each shard has its own sequence, so that a shard without
//! a primary does not block writes to the others.
//!
//! The numbers continue when a session is replaced, because a number also identifies a staged push.
//! If they restarted, a push that spans both sessions could be committed without its first fragments.

use std::collections::BTreeSet;

use faasm_wire::consensus::SessionId;
use faasm_wire::state::shards::{SHARDS, ShardId};
use faasm_wire::state::{WRITE_WINDOW, WriteId};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The maximum number of writes in flight to one shard; others wait. It is smaller than the window,
/// so that later writes can proceed past a slow one.
const MAX_IN_FLIGHT: u64 = WRITE_WINDOW / 2;

/// Assigns numbers to this node's writes, at the cost of one short lock each.
#[derive(Debug)]
pub struct WriteNumbers {
    shards: Vec<ShardWriteSequence>,
}

#[derive(Debug)]
struct ShardWriteSequence {
    permits: Semaphore,
    counter: Mutex<WriteCounter>,
}

#[derive(Debug, Default)]
struct WriteCounter {
    session: Option<SessionId>,
    last: u64,
    in_flight: BTreeSet<u64>,
}

/// The number of a write in flight. Dropping it settles the number.
#[derive(Debug)]
pub struct WriteNumber<'a> {
    counter: &'a Mutex<WriteCounter>,
    id: WriteId,
}

impl Default for WriteNumbers {
    fn default() -> Self {
        let permits = usize::try_from(MAX_IN_FLIGHT).unwrap_or(usize::MAX);
        let sequence =
            |_| ShardWriteSequence { permits: Semaphore::new(permits), counter: Mutex::default() };
        Self { shards: (0..SHARDS).map(sequence).collect() }
    }
}

impl WriteNumbers {
    fn sequence(&self, shard: ShardId) -> Option<&ShardWriteSequence> {
        self.shards.get(usize::from(shard.0))
    }

    /// Waits for a permit to have one more write to the shard in flight.
    pub async fn acquire(&self, shard: ShardId) -> Option<SemaphorePermit<'_>> {
        self.sequence(shard)?.permits.acquire().await.ok()
    }

    /// Returns the session's next number for a write to the shard.
    /// Returns `None` if the session has been superseded, or while a much older write is in flight,
    /// because primaries would reject the number.
    pub fn next(&self, shard: ShardId, session: SessionId) -> Option<WriteNumber<'_>> {
        let counter = &self.sequence(shard)?.counter;
        let mut state = counter.lock();
        // A caller may have read its session just before it was replaced. Returning to it would
        // forget the writes that are in flight.
        if state.session.is_some_and(|current| current.opened > session.opened) {
            return None;
        }
        if state.session != Some(session) {
            state.session = Some(session);
            state.in_flight.clear();
        }
        let number = state.last + 1;
        let settled = state.in_flight.first().map_or(number, |first| *first) - 1;
        if number - settled >= WRITE_WINDOW {
            return None;
        }
        state.last = number;
        state.in_flight.insert(number);
        Some(WriteNumber { counter, id: WriteId { session, number, acknowledged_below: settled } })
    }
}

impl WriteNumber<'_> {
    pub fn id(&self) -> WriteId {
        self.id
    }
}

impl Drop for WriteNumber<'_> {
    fn drop(&mut self) {
        let mut counter = self.counter.lock();
        if counter.session == Some(self.id.session) {
            counter.in_flight.remove(&self.id.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use faasm_types::id::{Incarnation, NodeId};

    use super::*;
    use crate::values::{WriteStatus, WriterSessions};

    const SHARD: ShardId = ShardId(3);

    fn session(opened: u64) -> SessionId {
        SessionId { node: NodeId(1), incarnation: Incarnation(1), opened }
    }

    #[test]
    fn the_settled_number_is_below_all_writes_in_flight() {
        let numbers = WriteNumbers::default();
        let next = |opened| numbers.next(SHARD, session(opened)).unwrap();
        let numbers_of =
            |number: &WriteNumber<'_>| (number.id().number, number.id().acknowledged_below);
        let one = next(7);
        let two = next(7);
        assert_eq!((numbers_of(&one), numbers_of(&two)), ((1, 0), (2, 0)));
        drop(two);
        let three = next(7);
        assert_eq!(numbers_of(&three), (3, 0));
        drop(one);
        assert_eq!(numbers_of(&next(7)), (4, 2));
        // A new session does not wait for the writes of the old one.
        assert_eq!(numbers_of(&next(9)), (5, 4));
    }

    #[test]
    fn no_two_sessions_use_the_same_number() {
        let numbers = WriteNumbers::default();
        let next = |opened| numbers.next(SHARD, session(opened)).map(|number| number.id().number);
        assert_eq!([next(7), next(9), next(7), next(9)], [Some(1), Some(2), None, Some(3)]);
    }

    #[test]
    fn a_stalled_write_keeps_later_numbers_within_the_window() {
        let numbers = WriteNumbers::default();
        let primary = WriterSessions::default();
        let stalled = numbers.next(SHARD, session(7)).unwrap();
        for _ in 0..3 * WRITE_WINDOW {
            let number =
                numbers.next(ShardId(4), session(7)).expect("another shard should not be blocked");
            assert_eq!(primary.status(&number.id()), WriteStatus::New);
        }
        let same = || numbers.next(SHARD, session(7));
        for _ in 0..3 * WRITE_WINDOW {
            let Some(number) = same() else { break };
            assert_eq!(primary.status(&number.id()), WriteStatus::New);
        }
        assert!(same().is_none(), "primaries would reject the number");
        drop(stalled);
        assert_eq!(primary.status(&same().unwrap().id()), WriteStatus::New);
    }
}
