//! What an actor remembers in order to handle each message once, as in the client sessions of Raft:
//! each sender's highest number, and the replies that it has not acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use faasm_types::errno::CallError;
use faasm_util::clock::ExpiryTime;
use faasm_wire::actors::{JournalEntry, MessageId, SenderId};

use crate::retained::{ReplyFile, RetainedOutput, RetainedReply, SpilledOutput};

const DAY_MS: u64 = 24 * 3600 * 1000;
/// Every idempotency key is a client, so the oldest are forgotten beyond this number.
const MAX_CLIENTS: usize = 1 << 16;
const MAX_UNEXPIRED_CLIENTS: usize = 4 * MAX_CLIENTS;
pub(super) const CLIENT_RETENTION_MS: u64 = DAY_MS;
/// At this number of nodes and outboxes, a new outbox waits until the oldest can be forgotten.
const MAX_INTERNAL_SENDERS: usize = 1 << 20;
/// An outbox resends its messages even after the cluster has been down for long.
const INTERNAL_RETENTION_MS: u64 = 30 * DAY_MS;
/// The retention in a table that is nearly full, so that it blocks no outbox for weeks.
const MIN_INTERNAL_RETENTION_MS: u64 = 3600 * 1000;
/// The oldest replies are dropped beyond this size, but never the newest.
const MAX_REPLY_BYTES: usize = 64 << 20;
/// The approximate memory of a reply without its output.
const REPLY_OVERHEAD: usize = 256;
/// The approximate memory of a sender, in both of its trees.
const SENDER_OVERHEAD: usize = 192;
/// Outputs share a file up to this size. It is read whole for a checkpoint.
const SPILL_FILE_BYTES: usize = 4 << 20;

#[derive(Default, Clone, Copy)]
struct SenderRecord {
    handled: u64,
    ack: u64,
    /// In milliseconds since 1970.
    seen_ms: u64,
}

struct NumberedReply {
    serial: u64,
    reply: RetainedReply,
}

impl NumberedReply {
    fn size(&self) -> usize {
        let detail = self.reply.result.as_ref().err().map_or(0, |error| error.detail.len());
        REPLY_OVERHEAD + self.reply.output.size() + detail
    }
}

/// The serial and the length of each output that is being written to a file, in order.
pub(super) struct SpillSelection(Vec<(u64, usize)>);

#[derive(Default)]
pub(super) struct SenderTable {
    senders: BTreeMap<SenderId, SenderRecord>,
    clients_by_age: BTreeSet<(u64, SenderId)>,
    internal_by_age: BTreeSet<(u64, SenderId)>,
    replies: BTreeMap<MessageId, NumberedReply>,
    replies_by_age: BTreeMap<u64, MessageId>,
    next_serial: u64,
    /// Includes what has been spilled.
    reply_bytes: usize,
    /// The size of the outputs in memory, and of those on disk.
    unspilled_bytes: usize,
    spilled_bytes: usize,
    /// No reply with a lower serial has an output in memory.
    spilled_until: u64,
}

impl SenderTable {
    /// The number up to which a sender's messages must not run.
    pub fn handled(&self, sender: SenderId) -> u64 {
        self.senders.get(&sender).map_or(0, |it| it.handled.max(it.ack))
    }

    pub fn has_capacity_for(&self, sender: SenderId) -> bool {
        !matches!(sender, SenderId::Outbox(_))
            || self.internal_by_age.len() < MAX_INTERNAL_SENDERS
            || self.senders.contains_key(&sender)
    }

    /// Whether a message with this acknowledgement leaves the table larger. Only a client's does,
    /// unless it takes the place of its own earlier messages, or of the oldest client.
    pub fn grows_with(&self, sender: SenderId, ack: u64) -> bool {
        if !matches!(sender, SenderId::Client(_)) {
            return false;
        }
        match self.senders.get(&sender) {
            Some(record) => ack.max(record.ack) < record.handled,
            None => self.clients_by_age.len() < MAX_CLIENTS,
        }
    }

    pub fn reply(&self, id: MessageId) -> Option<RetainedReply> {
        self.replies.get(&id).map(|it| it.reply.clone())
    }

    /// The approximate memory of the table, in bytes.
    pub fn memory(&self) -> usize {
        self.senders.len() * SENDER_OVERHEAD + self.reply_bytes - self.spilled_bytes
    }

    pub fn unspilled_bytes(&self) -> usize {
        self.unspilled_bytes
    }

    /// Selects the oldest outputs in memory, as many as fit into one file.
    pub fn select_for_spill(&self) -> (SpillSelection, Vec<Bytes>) {
        let mut selection = Vec::new();
        let mut outputs = Vec::new();
        let mut size = 0;
        for (serial, id) in self.replies_by_age.range(self.spilled_until..) {
            let RetainedOutput::InMemory(output) = &self.replies[id].reply.output else {
                unreachable!("replies are spilled in order");
            };
            if size > 0 && size + output.len() > SPILL_FILE_BYTES {
                break;
            }
            if !output.is_empty() {
                size += output.len();
                selection.push((*serial, output.len()));
                outputs.push(output.clone());
            }
        }
        (SpillSelection(selection), outputs)
    }

    /// Frees the selected outputs, as far as they are still retained.
    pub fn on_spilled(&mut self, selection: SpillSelection, file: &Arc<dyn ReplyFile>) {
        let mut offset = 0;
        for (serial, len) in selection.0 {
            let range = offset..offset + len as u64;
            offset = range.end;
            self.spilled_until = serial + 1;
            let Some(id) = self.replies_by_age.get(&serial) else { continue };
            let retained = self.replies.get_mut(id).expect("both maps have the same replies");
            retained.reply.output =
                RetainedOutput::Spilled(SpilledOutput { file: file.clone(), range });
            self.unspilled_bytes -= len;
            self.spilled_bytes += len;
        }
    }

    /// Records that a message was handled, and returns the entry that repeats this.
    pub fn record(&mut self, id: MessageId, ack: u64, seen_ms: u64) -> JournalEntry {
        let sender = id.sender;
        let record = self.senders.entry(sender).or_default();
        let by_age = match sender {
            SenderId::Client(_) => &mut self.clients_by_age,
            SenderId::Node(_) | SenderId::Outbox(_) => &mut self.internal_by_age,
        };
        by_age.remove(&(record.seen_ms, sender));
        by_age.insert((seen_ms, sender));
        let (handled, ack) = (record.handled.max(id.number), record.ack.max(ack));
        *record = SenderRecord { handled, ack, seen_ms };
        self.drop_replies(sender, ack);
        JournalEntry::Sender { sender, handled, ack, seen_ms }
    }

    pub fn retain(&mut self, id: MessageId, result: Result<u8, CallError>, output: Bytes) {
        self.drop_reply(id);
        let serial = self.next_serial;
        self.next_serial += 1;
        self.unspilled_bytes += output.len();
        let output = RetainedOutput::InMemory(output);
        let reply = NumberedReply { serial, reply: RetainedReply { result, output } };
        self.reply_bytes += reply.size();
        while self.reply_bytes > MAX_REPLY_BYTES
            && let Some(&oldest) = self.replies_by_age.values().next()
        {
            self.drop_reply(oldest);
        }
        self.replies.insert(id, reply);
        self.replies_by_age.insert(serial, id);
    }

    pub fn acknowledge(&mut self, sender: SenderId, ack: u64) {
        if let Some(record) = self.senders.get_mut(&sender).filter(|it| it.ack < ack) {
            record.ack = ack;
            self.drop_replies(sender, ack);
        }
    }

    fn drop_replies(&mut self, sender: SenderId, number: u64) {
        let range = MessageId { sender, number: 0 }..=MessageId { sender, number };
        while let Some((&id, _)) = self.replies.range(range.clone()).next() {
            self.drop_reply(id);
        }
    }

    fn drop_reply(&mut self, id: MessageId) {
        if let Some(reply) = self.replies.remove(&id) {
            self.replies_by_age.remove(&reply.serial);
            self.reply_bytes -= reply.size();
            match &reply.reply.output {
                RetainedOutput::InMemory(output) => self.unspilled_bytes -= output.len(),
                spilled @ RetainedOutput::Spilled(_) => self.spilled_bytes -= spilled.size(),
            }
        }
    }

    pub fn expire(&mut self, time: ExpiryTime) {
        let pop = |by_age: &mut BTreeSet<(u64, SenderId)>, (min_ms, max_ms), max_len| {
            let seen_ms = by_age.first()?.0;
            let age_ms = time.now_for(seen_ms).saturating_sub(seen_ms);
            let is_excess = by_age.len() > max_len && age_ms >= min_ms;
            if is_excess || age_ms > max_ms { by_age.pop_first() } else { None }
        };
        let internal_ms = (MIN_INTERNAL_RETENTION_MS, INTERNAL_RETENTION_MS);
        let max_internal = MAX_INTERNAL_SENDERS - MAX_INTERNAL_SENDERS / 8;
        while let Some((_, sender)) =
            pop(&mut self.clients_by_age, (0, CLIENT_RETENTION_MS), MAX_CLIENTS)
                .or_else(|| pop(&mut self.internal_by_age, internal_ms, max_internal))
        {
            self.senders.remove(&sender);
            self.drop_replies(sender, u64::MAX);
        }
    }

    /// Bounds the table while nothing may expire.
    pub fn drop_excess_clients(&mut self) {
        while self.clients_by_age.len() > MAX_UNEXPIRED_CLIENTS
            && let Some((_, sender)) = self.clients_by_age.pop_first()
        {
            self.senders.remove(&sender);
            self.drop_replies(sender, u64::MAX);
        }
    }

    /// The entries that rebuild the table, apart from its replies.
    pub fn entries(&self) -> impl Iterator<Item = JournalEntry> {
        self.senders.iter().map(|(&sender, &record)| {
            let SenderRecord { handled, ack, seen_ms } = record;
            JournalEntry::Sender { sender, handled, ack, seen_ms }
        })
    }

    /// Oldest first.
    pub fn replies(&self) -> impl Iterator<Item = (MessageId, RetainedReply)> {
        self.replies_by_age.values().map(|id| (*id, self.replies[id].reply.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: SenderId = SenderId::Node(1);

    fn handle(table: &mut SenderTable, id: MessageId, ack: u64, output: Bytes) {
        table.record(id, ack, 0);
        table.retain(id, Ok(0), output);
    }

    #[test]
    fn acknowledged_messages_leave_nothing_behind() {
        let mut table = SenderTable::default();
        for number in 1..=100 {
            handle(&mut table, MessageId { sender: NODE, number }, number - 1, "reply".into());
            assert_eq!((table.entries().count(), table.replies().count()), (1, 1));
        }
        table.acknowledge(NODE, 100);
        assert_eq!((table.replies().count(), table.memory()), (0, SENDER_OVERHEAD));
    }

    #[test]
    fn only_a_client_that_replaces_nothing_enlarges_the_table() {
        let mut table = SenderTable::default();
        let [known, new] = [0, u128::MAX].map(SenderId::Client);
        handle(&mut table, MessageId { sender: known, number: 2 }, 0, "reply".into());
        assert!(table.grows_with(known, 1) && table.grows_with(new, 0));
        assert!(!table.grows_with(known, 2) && !table.grows_with(NODE, 0));
        for n in 1..MAX_CLIENTS as u128 {
            table.record(MessageId { sender: SenderId::Client(n), number: 1 }, 0, 0);
        }
        assert!(table.grows_with(known, 1) && !table.grows_with(new, 0));
    }

    #[test]
    fn a_message_stays_handled_after_its_reply_is_dropped() {
        let mut table = SenderTable::default();
        let [old, new] = [1, 2].map(|number| MessageId { sender: NODE, number });
        handle(&mut table, old, 0, "small".into());
        handle(&mut table, new, 0, vec![0; MAX_REPLY_BYTES].into());
        assert!(table.reply(old).is_none() && table.reply(new).is_some());
        assert_eq!(table.handled(NODE), 2);
    }

    #[test]
    fn a_full_table_admits_new_outboxes_after_an_hour() {
        let sender = |n| (u64::from(n > 0), SenderId::Outbox(n));
        let internal_by_age = (0..MAX_INTERNAL_SENDERS as u128).map(sender).collect();
        let mut table = SenderTable { internal_by_age, ..SenderTable::default() };
        let has_capacity = [1, 0].map(|early_ms| {
            table.expire(ExpiryTime::at(MIN_INTERNAL_RETENTION_MS - early_ms));
            table.has_capacity_for(SenderId::Outbox(u128::MAX))
        });
        assert_eq!(has_capacity, [false, true]);
    }

    #[test]
    fn an_unverified_leap_of_the_clock_does_not_age_a_sender() {
        let mut table = SenderTable::default();
        table.record(MessageId { sender: SenderId::Client(1), number: 1 }, 0, DAY_MS);
        let now_ms = 366 * DAY_MS;
        table.expire(ExpiryTime { now_ms, unverified_ms: 365 * DAY_MS, verified_since_ms: now_ms });
        assert_eq!(table.handled(SenderId::Client(1)), 1);
    }

    #[test]
    fn clients_expire_by_number_and_age_without_displacing_nodes() {
        let mut table = SenderTable::default();
        handle(&mut table, MessageId { sender: NODE, number: 1 }, 0, Bytes::new());
        for n in 0..=MAX_CLIENTS as u64 {
            table.record(MessageId { sender: SenderId::Client(n.into()), number: 1 }, 0, n);
        }
        let mut handled_at = |wall_ms| {
            table.expire(ExpiryTime::at(wall_ms));
            [SenderId::Client(0), SenderId::Client(1), NODE].map(|sender| table.handled(sender))
        };
        assert_eq!(handled_at(DAY_MS), [0, 1, 1]);
        assert_eq!(handled_at(DAY_MS + 2), [0, 0, 1]);
        assert_eq!(handled_at(INTERNAL_RETENTION_MS + 1), [0, 0, 0]);
        assert_eq!(table.reply_bytes, 0);
    }
}
