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

    /// Fails if a spilled reply cannot be read. It must not be called again after that.
    pub async fn next_record(&mut self) -> io::Result<Option<Bytes>> {
        if let Some(record) = self.records.pop_front() {
            return Ok(Some(record));
        }
        let mut entries = Vec::new();
        let mut size = 0;
        while size < RECORD_BYTES
            && let Some((id, RetainedReply { result, output })) = self.replies.pop_front()
        {
            let entry = JournalEntry::Reply { id, result, output: self.load(output).await? };
            size += entry_size(&entry);
            entries.push(entry);
        }
        Ok((!entries.is_empty()).then(|| Bytes::from_owner(faasm_wire::encode(&entries))))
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
