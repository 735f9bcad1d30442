//! The failed mail of one actor: what waits for a retry, and its dead letters.

use std::collections::{BTreeMap, BTreeSet};

use faasm_wire::actors::JournalEntry;
use faasm_wire::actors::failures::{FailedMail, MailOrigin};

/// The limits of the table, all of which is in memory and in every checkpoint.
const MAX_FAILURES: usize = 1_024;
const MAX_FAILURE_BYTES: usize = 64 << 20;
/// The approximate memory of an entry without its input and its error.
const FAILURE_OVERHEAD: usize = 256;

#[derive(Default)]
pub(super) struct FailureTable {
    mail: BTreeMap<u64, FailedMail>,
    /// The time and the number of each pending retry.
    retries: BTreeSet<(u64, u64)>,
    /// The failed alarm that has not been replaced.
    alarm: Option<u64>,
    bytes: usize,
    last_number: u64,
    pub dropped: u64,
}

fn failure_size(mail: &FailedMail) -> usize {
    FAILURE_OVERHEAD + mail.input.len() + mail.error.detail.len()
}

impl FailureTable {
    pub fn get(&self, number: u64) -> Option<&FailedMail> {
        self.mail.get(&number)
    }

    /// Oldest first.
    pub fn dead_letters(&self) -> impl Iterator<Item = &FailedMail> {
        self.mail.values().filter(|mail| mail.retry_ms.is_none())
    }

    pub fn into_mail(self) -> Vec<FailedMail> {
        self.mail.into_values().collect()
    }

    pub fn count(&self) -> usize {
        self.mail.len()
    }

    pub fn dead_letter_count(&self) -> usize {
        self.mail.len() - self.retries.len()
    }

    pub fn retry_count(&self) -> usize {
        self.retries.len()
    }

    /// The approximate memory of the table, in bytes.
    pub fn memory(&self) -> usize {
        self.bytes
    }

    pub fn is_full(&self) -> bool {
        self.mail.len() >= MAX_FAILURES || self.bytes >= MAX_FAILURE_BYTES
    }

    /// Whether the actor's own one-way messages alone fill the table.
    pub fn is_full_of_undelivered(&self) -> bool {
        if !self.is_full() {
            return false;
        }
        let is_undelivered =
            |mail: &&FailedMail| matches!(mail.origin, MailOrigin::Undelivered { .. });
        let sizes = self.mail.values().filter(is_undelivered).map(failure_size);
        sizes.clone().count() >= MAX_FAILURES || sizes.sum::<usize>() >= MAX_FAILURE_BYTES
    }

    pub fn next_number(&self) -> u64 {
        self.last_number + 1
    }

    /// The time and the number of the earliest retry.
    pub fn next_retry(&self) -> Option<(u64, u64)> {
        self.retries.first().copied()
    }

    /// Whether a message from this outbox waits for its retry.
    pub fn is_retrying(&self, outbox: u128) -> bool {
        let origin = MailOrigin::Outbox(outbox);
        self.retries.iter().any(|(_, number)| self.mail[number].origin == origin)
    }

    /// Adds mail, or replaces that with the same number.
    pub fn insert(&mut self, mail: FailedMail) {
        self.remove(mail.number);
        self.bytes += failure_size(&mail);
        self.retries.extend(mail.retry_ms.map(|at_ms| (at_ms, mail.number)));
        if mail.origin == (MailOrigin::Alarm { is_replaced: false }) {
            self.alarm = Some(mail.number);
        }
        self.mail.insert(mail.number, mail);
    }

    /// The number is not used again, even if the table does not have it.
    pub fn remove(&mut self, number: u64) -> Option<FailedMail> {
        self.last_number = self.last_number.max(number);
        let mail = self.mail.remove(&number)?;
        self.bytes -= failure_size(&mail);
        if let Some(at_ms) = mail.retry_ms {
            self.retries.remove(&(at_ms, number));
        }
        self.alarm.take_if(|alarm| *alarm == number);
        Some(mail)
    }

    /// The actor has set or cleared its alarm. That cancels the retry of an earlier one, as it would
    /// have cancelled the alarm itself. A dead letter stays listed.
    pub fn on_alarm_changed(&mut self) {
        let Some(mail) = self.alarm.and_then(|number| self.remove(number)) else { return };
        if mail.retry_ms.is_none() {
            self.insert(FailedMail { origin: MailOrigin::Alarm { is_replaced: true }, ..mail });
        }
    }

    /// The entries that rebuild the table. There are none for an actor that has never failed.
    pub fn entries(&self) -> impl Iterator<Item = JournalEntry> {
        // `Resolved` preserves the last number, so it precedes the mail.
        let last = (self.last_number > 0).then_some(JournalEntry::Resolved(self.last_number));
        let dropped = (self.dropped > 0).then_some(JournalEntry::Dropped(self.dropped));
        let mail = self.mail.values().map(|mail| JournalEntry::Failed(Box::new(mail.clone())));
        last.into_iter().chain(dropped).chain(mail)
    }
}

#[cfg(test)]
mod tests {
    use faasm_types::errno::{CallError, Errno};

    use super::*;

    #[test]
    fn only_undelivered_messages_keep_an_actor_from_posting() {
        let to = crate::tests::actor();
        let undelivered = MailOrigin::Undelivered { to: (&to).into(), may_have_applied: false };
        let mut table = FailureTable::default();
        for (origin, is_blocked) in [(MailOrigin::Function, false), (undelivered, true)] {
            for _ in 0..MAX_FAILURES {
                table.insert(FailedMail {
                    number: table.next_number(),
                    origin: origin.clone(),
                    trace: 0,
                    input: Vec::new(),
                    error: CallError::new(Errno::Failed, "trap"),
                    attempts: 1,
                    failed_ms: 0,
                    retry_ms: None,
                });
            }
            assert!(table.is_full());
            assert_eq!(table.is_full_of_undelivered(), is_blocked);
        }
    }
}
