//! The part of an actor's state that is not in its memory: its senders, its alarm, its outbox and
//! its failed mail.

use std::collections::BTreeMap;

use bytes::Bytes;
use faasm_wire::MalformedMessage;
use faasm_wire::actors::failures::{FailedMail, MailOrigin};
use faasm_wire::actors::requests::ActorBacklog;
use faasm_wire::actors::{InvalidActor, JournalEntry, KeyedReply, MessageId};

use super::call_table::CallTable;
use super::failure_table::FailureTable;
use super::senders::SenderTable;
use crate::journal_records::JournalCheckpoint;
use crate::message::{ActorPost, ActorReply, POST_OVERHEAD};

/// The limits of an outbox, all of which is in memory and in every checkpoint.
const MAX_POSTS: usize = 1 << 14;
const MAX_POST_BYTES: usize = 64 << 20;

#[derive(Debug, thiserror::Error)]
pub(crate) enum DamagedJournal {
    #[error(transparent)]
    Record(#[from] MalformedMessage),
    #[error(transparent)]
    Recipient(#[from] InvalidActor),
}

/// Includes the changes that have yet to be committed.
#[derive(Default)]
pub(super) struct Journal {
    pub senders: SenderTable,
    pub calls: CallTable,
    pub failures: FailureTable,
    /// In milliseconds since 1970.
    alarm: Option<u64>,
    /// See [`JournalEntry::AlarmId`]; 0 for none.
    pub alarm_id: u64,
    pub is_deleting: bool,
    outbox: BTreeMap<u64, ActorPost>,
    outbox_bytes: usize,
    last_post: u64,
}

impl Journal {
    /// Frees each record as soon as it is decoded.
    pub fn replay(records: Vec<Bytes>) -> Result<Self, DamagedJournal> {
        let mut journal = Self::default();
        for record in records {
            let entries: Vec<JournalEntry> = faasm_wire::decode("actor journal", &record)?;
            entries.into_iter().try_for_each(|entry| journal.apply(entry))?;
        }
        Ok(journal)
    }

    fn apply(&mut self, entry: JournalEntry) -> Result<(), InvalidActor> {
        match entry {
            JournalEntry::Sender { sender, handled, ack, seen_ms } => {
                self.senders.record(MessageId { sender, number: handled }, ack, seen_ms);
            }
            JournalEntry::Reply { id, result, output } => {
                self.senders.retain(id, result, output.into());
            }
            JournalEntry::Alarm(alarm) => self.set_alarm(alarm),
            JournalEntry::Post { number, to, trace, input } => {
                self.insert_post(number, ActorPost { to: to.parse()?, trace, input: input.into() });
            }
            JournalEntry::Posted(number) => {
                self.last_post = self.last_post.max(number);
                self.remove_post(number);
            }
            JournalEntry::Deleting => self.is_deleting = true,
            JournalEntry::Failed(mail) => {
                if let MailOrigin::Undelivered { to, .. } = &mail.origin {
                    to.parse()?;
                }
                self.failures.insert(*mail);
            }
            JournalEntry::Resolved(number) => _ = self.failures.remove(number),
            JournalEntry::Dropped(count) => self.failures.dropped = count,
            JournalEntry::KeyedReply(reply) => {
                let KeyedReply { key, result, output, handled_ms } = *reply;
                self.calls.insert(key, ActorReply::new(result, output.into()), handled_ms);
            }
            JournalEntry::Settled(keys) => {
                keys.into_iter().for_each(|key| _ = self.calls.remove(key))
            }
            JournalEntry::AlarmId(id) => self.alarm_id = id,
        }
        Ok(())
    }

    /// The records that rebuild the journal.
    pub fn checkpoint(&self) -> JournalCheckpoint {
        // `Posted` preserves the last number of an empty outbox, so it precedes the messages.
        let entries =
            [JournalEntry::Alarm(self.alarm), JournalEntry::Posted(self.last_post)].into_iter();
        let posts = self.outbox.iter().map(|(number, post)| post_entry(*number, post));
        let deleting = self.is_deleting.then_some(JournalEntry::Deleting);
        let entries = entries.chain(posts).chain(deleting).chain(self.senders.entries());
        let alarm_id = (self.alarm_id != 0).then_some(JournalEntry::AlarmId(self.alarm_id));
        let entries =
            entries.chain(alarm_id).chain(self.failures.entries()).chain(self.calls.entries());
        JournalCheckpoint::new(entries, self.senders.replies())
    }

    /// When the actor must next be active, in milliseconds since 1970.
    pub fn due_ms(&self) -> Option<u64> {
        if self.is_deleting || !self.outbox.is_empty() {
            return Some(0);
        }
        let retry_ms = self.failures.next_retry().map(|(at_ms, _)| at_ms);
        self.alarm.into_iter().chain(retry_ms).min()
    }

    pub fn alarm(&self) -> Option<u64> {
        self.alarm
    }

    pub fn set_alarm(&mut self, alarm: Option<u64>) {
        self.alarm = alarm;
        self.alarm_id = 0;
        self.failures.on_alarm_changed();
    }

    /// The approximate memory of the journal, in bytes.
    pub fn memory(&self) -> usize {
        self.senders.memory() + self.outbox_memory() + self.failures.memory() + self.calls.memory()
    }

    /// What the actor has yet to do, apart from its mailbox.
    pub fn backlog(&self) -> ActorBacklog {
        ActorBacklog {
            alarm_ms: self.alarm,
            mailbox: 0,
            outbox: self.outbox.len() as u64,
            retrying: self.failures.retry_count() as u64,
            dead_letters: self.failures.dead_letter_count() as u64,
            dropped: self.failures.dropped,
        }
    }

    pub fn outbox(&self) -> &BTreeMap<u64, ActorPost> {
        &self.outbox
    }

    /// The approximate memory of the outbox, in bytes.
    pub fn outbox_memory(&self) -> usize {
        self.outbox_bytes + self.outbox.len() * POST_OVERHEAD
    }

    pub fn outbox_capacity(&self) -> (usize, usize) {
        let messages = MAX_POSTS.saturating_sub(self.outbox.len());
        (messages, MAX_POST_BYTES.saturating_sub(self.outbox_bytes))
    }

    /// Numbers follow the clock, so that an actor that is restored from a backup reuses none.
    pub fn add_post(&mut self, post: ActorPost, wall_ms: u64) -> (u64, JournalEntry) {
        let number = self.last_post.max(wall_ms << 16).saturating_add(1);
        let entry = post_entry(number, &post);
        self.insert_post(number, post);
        (number, entry)
    }

    fn insert_post(&mut self, number: u64, post: ActorPost) {
        self.last_post = self.last_post.max(number);
        self.outbox_bytes += post.input.len();
        self.outbox.insert(number, post);
    }

    pub fn remove_post(&mut self, number: u64) -> Option<ActorPost> {
        self.outbox.remove(&number).inspect(|post| self.outbox_bytes -= post.input.len())
    }
}

/// What the stored journal of an actor says that it has yet to do.
#[derive(Default)]
pub struct StoredBacklog {
    pub counts: ActorBacklog,
    /// Oldest first.
    pub failed: Vec<FailedMail>,
}

impl StoredBacklog {
    pub(crate) fn replay(records: Vec<Bytes>) -> Result<Self, DamagedJournal> {
        let journal = Journal::replay(records)?;
        Ok(Self { counts: journal.backlog(), failed: journal.failures.into_mail() })
    }
}

fn post_entry(number: u64, post: &ActorPost) -> JournalEntry {
    let (to, input) = ((&post.to).into(), post.input.to_vec());
    JournalEntry::Post { number, to, trace: post.trace, input }
}
