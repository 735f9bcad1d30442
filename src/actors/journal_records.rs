//! Encodes the entries of a journal as the records of a commit or a checkpoint.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use faasm_wire::actors::{JournalEntry, MessageId};

use crate::retained::{RetainedOutput, RetainedReply, SpilledOutput};

/// A record is closed at this size, so that the store can stream a checkpoint.
const RECORD_BYTES: usize = 512 << 10;

/// The approximate size of an entry, in bytes.
pub(crate) fn entry_size(entry: &JournalEntry) -> usize {
    let payload = match entry {
        JournalEntry::Reply { output: bytes, .. } | JournalEntry::Post { input: bytes, .. } => {
            bytes.len()
        }
        JournalEntry::Failed(mail) => mail.input.len() + mail.error.detail.len(),
        JournalEntry::KeyedReply(reply) => reply.output.len(),
        JournalEntry::Settled(keys) => size_of_val(keys.as_slice()),
        _ => 0,
    };
    size_of::<JournalEntry>() + payload
}

pub(crate) fn encode(entries: impl IntoIterator<Item = JournalEntry>) -> Vec<Bytes> {
    let mut entries = entries.into_iter().peekable();
    let mut records = Vec::new();
    while entries.peek().is_some() {
        let mut record = Vec::new();
        let mut size = 0;
        while let Some(entry) = entries.next_if(|_| size < RECORD_BYTES) {
            size += entry_size(&entry);
            record.push(entry);
        }
        records.push(Bytes::from_owner(faasm_wire::encode(&record)));
    }
    records
}

/// The records that rebuild a journal. Its replies may be large and on disk, so they are encoded
/// only as the records are taken.
#[derive(Debug, Default, PartialEq)]
pub struct JournalCheckpoint {
    records: VecDeque<Bytes>,
    /// Oldest first, so those of one file are adjacent.
    replies: VecDeque<(MessageId, RetainedReply)>,
    /// The whole file that was read last.
    cached: Option<(SpilledOutput, Bytes)>,
}

impl JournalCheckpoint {
    pub(crate) fn new(
        entries: impl Iterator<Item = JournalEntry>,
        replies: impl Iterator<Item = (MessageId, RetainedReply)>,
    ) -> Self {
        Self { records: encode(entries).into(), replies: replies.collect(), cached: None }
    }

    /// Adds a message that has succeeded without an output.
    pub(crate) fn add_success(&mut self, id: MessageId, ack: u64, seen_ms: u64) {
        let sender = JournalEntry::Sender { sender: id.sender, handled: id.number, ack, seen_ms };
        self.records.extend(encode([sender]));
        let output = RetainedOutput::InMemory(Bytes::new());
        self.replies.push_back((id, RetainedReply { result: Ok(0), output }));
    }

    /// Fails if a spilled reply cannot be read. The next call then tries that reply again.
    pub async fn next_record(&mut self) -> io::Result<Option<Bytes>> {
        if let Some(record) = self.records.pop_front() {
            return Ok(Some(record));
        }
        let mut entries = Vec::new();
        let mut size = 0;
        while size < RECORD_BYTES
            && let Some((id, reply)) = self.replies.pop_front()
        {
            let output = match self.load(reply.output.clone()).await {
                Ok(output) => output,
                Err(error) => {
                    self.replies.push_front((id, reply));
                    if entries.is_empty() {
                        return Err(error);
                    }
                    break;
                }
            };
            let entry = JournalEntry::Reply { id, result: reply.result, output };
            size += entry_size(&entry);
            entries.push(entry);
        }
        Ok((!entries.is_empty()).then(|| Bytes::from_owner(faasm_wire::encode(&entries))))
    }

    /// Omits the replies in the file that [`Self::next_record`] has failed to read, and returns
    /// their number. The entries of their senders still keep the messages from running again.
    pub fn skip_unreadable(&mut self) -> usize {
        let file_of = |reply: &RetainedReply| match &reply.output {
            RetainedOutput::InMemory(_) => None,
            RetainedOutput::Spilled(spilled) => Some(Arc::clone(&spilled.file)),
        };
        let Some(unreadable) = self.replies.front().and_then(|(_, reply)| file_of(reply)) else {
            return 0;
        };
        let before = self.replies.len();
        self.replies
            .retain(|(_, reply)| file_of(reply).is_none_or(|it| !Arc::ptr_eq(&it, &unreadable)));
        before - self.replies.len()
    }

    async fn load(&mut self, output: RetainedOutput) -> io::Result<Vec<u8>> {
        let SpilledOutput { file, range } = match output {
            RetainedOutput::InMemory(bytes) => return Ok(bytes.to_vec()),
            RetainedOutput::Spilled(spilled) => spilled,
        };
        let whole = SpilledOutput { range: 0..file.size(), file };
        let bytes = match self.cached.take().filter(|(cached, _)| *cached == whole) {
            Some((_, bytes)) => bytes,
            None => Arc::clone(&whole.file).read(whole.range.clone()).await?,
        };
        let output = bytes[range.start as usize..range.end as usize].to_vec();
        self.cached = Some((whole, bytes));
        Ok(output)
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use faasm_wire::actors::SenderId;
    use futures_util::FutureExt;
    use futures_util::future::BoxFuture;

    use super::*;
    use crate::retained::ReplyFile;

    #[derive(Debug)]
    struct MissingFile;

    impl ReplyFile for MissingFile {
        fn size(&self) -> u64 {
            1
        }

        fn read(self: Arc<Self>, _: Range<u64>) -> BoxFuture<'static, io::Result<Bytes>> {
            std::future::ready(Err(io::ErrorKind::NotFound.into())).boxed()
        }
    }

    /// The numbers of the messages whose replies are in the next record.
    fn next_numbers(journal: &mut JournalCheckpoint) -> io::Result<Vec<u64>> {
        let record = journal.next_record().now_or_never().unwrap()?.unwrap();
        let entries: Vec<JournalEntry> = faasm_wire::decode("actor journal", &record).unwrap();
        let number = |entry| match entry {
            JournalEntry::Reply { id, .. } => Some(id.number),
            _ => None,
        };
        Ok(entries.into_iter().filter_map(number).collect())
    }

    #[test]
    fn an_unreadable_file_is_retried_and_costs_only_its_own_replies() {
        let intact = RetainedOutput::InMemory("reply".into());
        let lost =
            RetainedOutput::Spilled(SpilledOutput { file: Arc::new(MissingFile), range: 0..1 });
        let outputs = [intact.clone(), lost.clone(), intact, lost];
        let replies = (1..).zip(outputs).map(|(number, output)| {
            let id = MessageId { sender: SenderId::Client(1), number };
            (id, RetainedReply { result: Ok(0), output })
        });
        let mut journal = JournalCheckpoint::new(std::iter::empty(), replies);
        assert_eq!(next_numbers(&mut journal).unwrap(), [1]);
        for _ in 0..2 {
            assert_eq!(next_numbers(&mut journal).unwrap_err().kind(), io::ErrorKind::NotFound);
        }
        assert_eq!(journal.skip_unreadable(), 2);
        assert_eq!(next_numbers(&mut journal).unwrap(), [3]);
    }
}
