//! The replies to the calls of durable turns that may still run again, by their keys.

use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;
use faasm_types::errno::{CallError, Errno};
use faasm_util::clock::ExpiryTime;
use faasm_wire::actors::{CallKey, JournalEntry, KeyedReply};

use super::senders::CLIENT_RETENTION_MS;
use crate::message::ActorReply;

/// A reply stays only until its turn is committed, unless the notice of that is lost. Beyond the
/// first limit the oldest are forgotten, and beyond the second they lose their outputs.
const MAX_CALLS: usize = 1 << 16;
const MAX_OUTPUT_BYTES: usize = 64 << 20;
/// The approximate memory of a reply without its output, and of a settled key.
const REPLY_OVERHEAD: usize = 256;
const SETTLED_KEY_BYTES: usize = 32;
/// A settled key is remembered for at least this long, or until this many others have followed.
const SETTLED_RETENTION_MS: u64 = 30_000;
const MIN_SETTLED_KEYS: usize = 1 << 13;

struct HandledCall {
    serial: u64,
    result: Result<u8, CallError>,
    output: Bytes,
    handled_ms: u64,
}

#[derive(Default)]
pub(super) struct CallTable {
    calls: BTreeMap<CallKey, HandledCall>,
    by_age: BTreeMap<u64, CallKey>,
    next_serial: u64,
    /// No call with a lower serial has an output.
    trimmed_until: u64,
    output_bytes: usize,
    /// A delivery by the turn's earlier node may still be in flight. It is addressed to this
    /// activation, so these keys need not be stored.
    settled: HashSet<CallKey>,
    previously_settled: HashSet<CallKey>,
    settled_since_ms: u64,
}

impl CallTable {
    pub fn reply(&self, key: CallKey) -> Option<ActorReply> {
        self.calls.get(&key).map(|call| ActorReply::new(call.result.clone(), call.output.clone()))
    }

    pub fn contains(&self, key: CallKey) -> bool {
        self.calls.contains_key(&key)
    }

    pub fn is_settled(&self, key: CallKey) -> bool {
        self.settled.contains(&key) || self.previously_settled.contains(&key)
    }

    /// The approximate memory of the table, in bytes.
    pub fn memory(&self) -> usize {
        let settled = self.settled.len() + self.previously_settled.len();
        self.calls.len() * REPLY_OVERHEAD + self.output_bytes + settled * SETTLED_KEY_BYTES
    }

    pub fn insert(&mut self, key: CallKey, reply: ActorReply, handled_ms: u64) {
        self.remove(key);
        if self.calls.len() == MAX_CALLS
            && let Some(&oldest) = self.by_age.values().next()
        {
            self.remove(oldest);
        }
        self.output_bytes += reply.output.len();
        self.trim_outputs();
        let serial = self.next_serial;
        self.next_serial += 1;
        self.by_age.insert(serial, key);
        let ActorReply { result, output, .. } = reply;
        self.calls.insert(key, HandledCall { serial, result, output, handled_ms });
    }

    fn trim_outputs(&mut self) {
        for (serial, key) in self.by_age.range(self.trimmed_until..) {
            if self.output_bytes <= MAX_OUTPUT_BYTES {
                return;
            }
            let call = self.calls.get_mut(key).expect("both maps have the same calls");
            if !call.output.is_empty() {
                self.output_bytes -= std::mem::take(&mut call.output).len();
                let detail = "the actor has already handled this call, and no longer has its reply";
                call.result = Err(CallError::new(Errno::Stale, detail));
            }
            self.trimmed_until = serial + 1;
        }
    }

    /// Returns whether the table had the call.
    pub fn remove(&mut self, key: CallKey) -> bool {
        let Some(call) = self.calls.remove(&key) else { return false };
        self.by_age.remove(&call.serial);
        self.output_bytes -= call.output.len();
        true
    }

    /// Like [`Self::remove`], and rejects the key for a while.
    pub fn settle(&mut self, key: CallKey, now_ms: u64) -> bool {
        self.age_settled(now_ms);
        self.settled.insert(key);
        self.remove(key)
    }

    pub fn age_settled(&mut self, now_ms: u64) {
        if self.settled.len() >= MIN_SETTLED_KEYS
            || self.settled_since_ms + SETTLED_RETENTION_MS <= now_ms
        {
            self.previously_settled = std::mem::take(&mut self.settled);
            self.settled_since_ms = now_ms;
        }
    }

    /// A call must not outlast the idempotency key of its turn's message, which may be used again.
    pub fn expire(&mut self, time: ExpiryTime) {
        while let Some(&oldest) = self.by_age.values().next() {
            let handled_ms = self.calls[&oldest].handled_ms;
            if time.now_for(handled_ms).saturating_sub(handled_ms) <= CLIENT_RETENTION_MS {
                return;
            }
            self.remove(oldest);
        }
    }

    /// The entry that stores a call.
    pub fn entry(&self, key: CallKey) -> JournalEntry {
        let HandledCall { result, output, handled_ms, serial: _ } = &self.calls[&key];
        JournalEntry::KeyedReply(Box::new(KeyedReply {
            key,
            result: result.clone(),
            output: output.to_vec(),
            handled_ms: *handled_ms,
        }))
    }

    /// The entries that rebuild the table.
    pub fn entries(&self) -> impl Iterator<Item = JournalEntry> {
        self.by_age.values().map(|key| self.entry(*key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_stays_handled_after_its_output_is_dropped() {
        let mut table = CallTable::default();
        for key in [1, 2] {
            table.insert(CallKey(key), ActorReply::new(Ok(0), vec![0; MAX_OUTPUT_BYTES].into()), 0);
        }
        assert_eq!(table.reply(CallKey(1)).unwrap().result.unwrap_err().code, Errno::Stale);
        assert_eq!(table.reply(CallKey(2)).unwrap().output.len(), MAX_OUTPUT_BYTES);
    }

    #[test]
    fn settled_and_expired_calls_leave_nothing_behind() {
        let mut table = CallTable::default();
        for key in [1, 2] {
            table.insert(CallKey(key), ActorReply::new(Ok(0), "reply".into()), 0);
        }
        assert!(table.settle(CallKey(1), 0));
        table.age_settled(SETTLED_RETENTION_MS);
        table.expire(ExpiryTime::at(CLIENT_RETENTION_MS));
        assert!(table.is_settled(CallKey(1)) && table.contains(CallKey(2)));
        table.age_settled(2 * SETTLED_RETENTION_MS);
        table.expire(ExpiryTime::at(CLIENT_RETENTION_MS + 1));
        assert_eq!(table.memory(), 0);
    }
}
