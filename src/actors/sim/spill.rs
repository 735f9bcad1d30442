//! A node's disk for spilled replies, which can be slow or full.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::CallId;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::world::World;
use crate::{ActivationEvent, JournalCheckpoint, ReplyFile, SpilledOutput};

#[derive(Debug)]
struct SimFile(Bytes);

impl ReplyFile for SimFile {
    fn size(&self) -> u64 {
        self.0.len() as u64
    }

    fn read(self: Arc<Self>, range: Range<u64>) -> BoxFuture<'static, io::Result<Bytes>> {
        std::future::ready(Ok(self.0.slice(range.start as usize..range.end as usize))).boxed()
    }
}

pub fn spilled(outputs: &[Bytes]) -> ActivationEvent {
    ActivationEvent::Spilled(Ok(Arc::new(SimFile(outputs.concat().into()))))
}

pub fn reply_read(SpilledOutput { file, range }: SpilledOutput) -> ActivationEvent {
    ActivationEvent::ReplyRead(file.read(range).now_or_never().expect("a read is immediate"))
}

pub fn records_of(mut journal: JournalCheckpoint) -> Vec<Bytes> {
    let next = || journal.next_record().now_or_never().expect("a read is immediate").unwrap();
    std::iter::from_fn(next).collect()
}

impl World {
    pub fn spill(&mut self, id: CallId, outputs: &[Bytes]) {
        if self.is_faulty() {
            let error = CallError::new(Errno::Io, "injected");
            return self.respond(id, ActivationEvent::Spilled(Err(error)));
        }
        self.respond(id, spilled(outputs));
    }
}
