//! The outputs that a node keeps for parents that are still running. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use faasm_spill::SpillFile;
use faasm_types::id::{CallId, NodeId};
use faasm_wire::calls::{OutputReader, PayloadKey};

/// An input, output or log on this node.
#[derive(Debug, Clone)]
pub enum StoredPayload {
    Memory(Bytes),
    Disk(Arc<SpillFile>),
}

impl StoredPayload {
    pub fn size(&self) -> usize {
        match self {
            Self::Memory(bytes) => bytes.len(),
            Self::Disk(file) => file.size(),
        }
    }

    pub async fn read(self) -> std::io::Result<Bytes> {
        match self {
            Self::Memory(bytes) => Ok(bytes),
            Self::Disk(file) => file.read().await,
        }
    }
}

/// An output that is never evicted.
#[derive(Debug, Clone)]
pub struct PinnedOutput {
    pub user: String,
    /// The parent that may still request it.
    pub reader: OutputReader,
    pub payload: StoredPayload,
}

/// Pinned outputs, by key and by reader.
#[derive(Debug, Default)]
pub struct PinnedOutputs {
    by_key: HashMap<PayloadKey, PinnedOutput>,
    by_reader: BTreeMap<(NodeId, CallId), BTreeSet<PayloadKey>>,
}

impl PinnedOutputs {
    /// Keeps an output until its reader is released.
    pub fn pin(&mut self, key: PayloadKey, output: PinnedOutput) {
        let OutputReader { node, call } = output.reader;
        self.by_reader.entry((node, call)).or_default().insert(key);
        self.by_key.insert(key, output);
    }

    pub fn get(&self, key: PayloadKey) -> Option<StoredPayload> {
        self.by_key.get(&key).map(|output| output.payload.clone())
    }

    /// All outputs, sorted by reader.
    pub fn entries(&self) -> impl Iterator<Item = (PayloadKey, &PinnedOutput)> {
        self.by_reader.values().flatten().filter_map(|key| Some((*key, self.by_key.get(key)?)))
    }

    /// The calls for which outputs are kept, by their node.
    pub fn readers(&self) -> BTreeMap<NodeId, Vec<CallId>> {
        let mut readers = BTreeMap::<_, Vec<_>>::new();
        for (node, call) in self.by_reader.keys() {
            readers.entry(*node).or_default().push(*call);
        }
        readers
    }

    /// Removes one output before its reader has completed.
    pub fn unpin(&mut self, key: PayloadKey) -> Option<PinnedOutput> {
        let output = self.by_key.remove(&key)?;
        if let Some(keys) = self.by_reader.get_mut(&(output.reader.node, output.reader.call)) {
            keys.remove(&key);
        }
        Some(output)
    }

    /// Removes the outputs that are kept for a reader, and returns them.
    pub fn release(&mut self, reader: OutputReader) -> Vec<PinnedOutput> {
        let keys = self.by_reader.remove(&(reader.node, reader.call)).unwrap_or_default();
        keys.iter().filter_map(|key| self.by_key.remove(key)).collect()
    }
}
