//! Tests of the local tier over an in-memory global tier.

mod concurrent_changes;
mod first_pulls;
mod limits;
mod locks;
#[path = "../../../../tests/kit/global_tier.rs"]
mod memory;
mod model;
mod transfers;

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use faasm_types::errno::Errno;
use faasm_types::id::{CallId, Name};
use faasm_util::budget::ByteBudget;
use faasm_util::memfd::PAGE;
use faasm_wire::state::shards::StateKey;

use super::{LocalTier, LocalTierSetup};
use crate::access::{
    CachedValueHandle, MissingValue, StateHost, StateProvider, ValuePart, ValueWriteScope,
};
use crate::global;
use crate::global::GlobalTier;
use memory::{Locks, Memory};

/// Nodes over one global tier.
struct TierFixture {
    memory: Arc<Memory>,
    locks: Arc<Locks>,
}

impl TierFixture {
    fn new() -> Self {
        Self { memory: Memory::new(), locks: Arc::default() }
    }

    fn node(&self) -> LocalTier {
        self.node_with(1 << 40, 1 << 40)
    }

    fn node_with(&self, memory: u64, user_memory: u64) -> LocalTier {
        self.small_node(memory, user_memory, 1 << 20)
    }

    fn small_node(&self, memory: u64, user_memory: u64, copies: usize) -> LocalTier {
        self.node_over(self.memory.clone(), (memory, user_memory), copies)
    }

    fn node_over(
        &self,
        global: Arc<dyn GlobalTier>,
        (memory, user_memory): (u64, u64),
        copies: usize,
    ) -> LocalTier {
        LocalTier::new(LocalTierSetup {
            global,
            locks: self.locks.clone(),
            memory: ByteBudget::new(memory),
            user_memory,
            max_values: copies,
            threads: 2,
            timeout: Duration::from_secs(10),
            runtime: tokio::runtime::Handle::current(),
        })
    }
}

fn key(name: &str) -> StateKey {
    StateKey { user: "tester".into(), key: name.into() }
}

fn call(node: &LocalTier) -> Arc<dyn StateHost> {
    node.open(CallId::random(), &Name::new("tester").unwrap())
}

/// A value that is mapped as it would be in an instance.
struct MappedValue {
    value: Arc<dyn CachedValueHandle>,
    _window: Box<dyn Any + Send + Sync>,
}

impl MappedValue {
    async fn get(host: &Arc<dyn StateHost>, key: &str) -> Result<Self, Errno> {
        let value = host.open_value(key, MissingValue::Fail, None).await?;
        Self::part(value.clone(), ValuePart { off: 0, len: value.size() }).await
    }

    async fn part(value: Arc<dyn CachedValueHandle>, part: ValuePart) -> Result<Self, Errno> {
        let off = part.off / PAGE * PAGE;
        let len = (part.off + part.len).max(1).next_multiple_of(PAGE) - off;
        let window = value.map(ValuePart { off, len }).await?;
        value.fill(part, false).await?;
        Ok(Self { value, _window: window })
    }

    /// What an instance does through its pointer.
    fn poke(&self, off: u64, bytes: &[u8]) {
        self.value.file().write_at(off, bytes).unwrap();
    }

    fn peek(&self) -> Vec<u8> {
        let mut bytes = vec![0; self.value.size() as usize];
        self.value.file().read_at(0, &mut bytes).unwrap();
        bytes
    }
}

async fn set(host: &Arc<dyn StateHost>, key: &str, bytes: &[u8]) -> Result<(), Errno> {
    let mut writer = host.begin_write(key, ValueWriteScope::All(bytes.len() as u64)).await?;
    writer.write(0, bytes)?;
    writer.finish();
    Ok(())
}

async fn set_part(
    host: &Arc<dyn StateHost>,
    key: &str,
    off: u64,
    bytes: &[u8],
) -> Result<(), Errno> {
    let part = ValuePart { off, len: bytes.len() as u64 };
    let mut writer = host.begin_write(key, ValueWriteScope::Part(part, MissingValue::Fail)).await?;
    writer.write(off, bytes)?;
    writer.finish();
    Ok(())
}
