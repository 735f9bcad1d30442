//! Stores the [pins](faasm_files::PinnedTree) of a file tree, and defers the deletions that they
//! prevent.
//!
//! The value `pins` has the pins as JSON, and changes by compare-and-set. The value `deferred` has
//! one line for each unused value that a pin keeps. Both exist only while they have entries, and are
//! replicated like any other value, so they survive failovers, shard moves and restarts.
//!
//! As in the leader election of Kubernetes, a lease needs no synchronized clocks: a node expires a
//! pin when it has itself seen no renewal for the length of the lease. It starts again after an
//! error, because the holder may have been unable to renew.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use faasm_files::log::{PinnedStorage, TreePinChange};
use faasm_wire::state::{ByteExtent, MAX_FRAGMENT, OpRejection, WriteCondition, WriteOp};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::values::{TreeValue, TreeValues};
use crate::global::StateError;
use crate::stream::{GlobalValue, ValueCommit, ValueWriter};

const PINS: &str = "pins";
pub const DEFERRED: &str = "deferred";
/// A compare-and-set fails only when another succeeds, so this many concurrent changes all succeed.
const MAX_ATTEMPTS: usize = 64;
/// A name takes less than 64 bytes, and an append must fit in one fragment.
const NAMES_PER_APPEND: usize = MAX_FRAGMENT / 64;

#[derive(Serialize, Deserialize, Debug, Clone, Copy, PartialEq, Eq)]
struct StoredTreePin {
    lease_ms: u64,
    renewals: u64,
    /// `None` stands for all storage.
    storage: Option<PinnedStorage>,
}

#[derive(Serialize, Deserialize, Debug, Clone, Default, PartialEq, Eq)]
pub struct TreePinTable {
    pins: BTreeMap<u64, StoredTreePin>,
}

impl TreePinTable {
    /// Also returns the condition for replacing the table atomically.
    pub async fn load(values: &TreeValues) -> Result<(Self, WriteCondition), StateError> {
        let (json, unchanged) = read_whole(&values.named(PINS)).await?;
        if unchanged == WriteCondition::Missing {
            return Ok((Self::default(), unchanged));
        }
        let table = serde_json::from_slice::<TreePinTable>(&json).map_err(|error| {
            StateError::Unavailable(format!("the pins of a file tree are invalid: {error}"))
        })?;
        Ok((table, unchanged))
    }

    async fn store(&self, values: &TreeValues, only: WriteCondition) -> Result<(), StateError> {
        let json = match self.pins.is_empty() {
            true => Vec::new(),
            false => serde_json::to_vec(self).expect("pins are numbers"),
        };
        replace_or_delete(values.named(PINS), &json, only).await
    }

    pub fn keeps(&self, value: TreeValue) -> bool {
        self.pins.values().any(|pin| match (pin.storage, value) {
            (None, _) | (_, TreeValue::Pointer) => true,
            (Some(storage), TreeValue::Log(at)) => at == storage.log,
            (Some(storage), TreeValue::Piece(piece)) => piece.created_ms <= storage.pieces_until_ms,
        })
    }

    fn apply(&mut self, id: u64, change: TreePinChange) -> Result<(), OpRejection> {
        match change {
            TreePinChange::Acquire { lease } => {
                let lease_ms = lease.as_millis() as u64;
                self.pins.insert(id, StoredTreePin { lease_ms, renewals: 0, storage: None });
            }
            TreePinChange::Renew(storage) => {
                let pin = self.pins.get_mut(&id).ok_or(OpRejection::Missing)?;
                (pin.renewals, pin.storage) = (pin.renewals + 1, Some(storage));
            }
            TreePinChange::Release => _ = self.pins.remove(&id),
        }
        Ok(())
    }
}

/// What this node saw in its previous round of collection.
#[derive(Default)]
struct ObservedPins {
    /// How long each pin has had its number of renewals.
    ages: HashMap<(u64, u64), Duration>,
    storage: Vec<Option<PinnedStorage>>,
}

impl ObservedPins {
    /// Removes the expired pins from `table`, and returns the new observation.
    fn advance(&self, table: &mut TreePinTable, elapsed: Duration) -> Self {
        let mut ages = HashMap::new();
        table.pins.retain(|id, pin| {
            let renewal = (*id, pin.renewals);
            let age = self.ages.get(&renewal).map_or(Duration::ZERO, |age| *age + elapsed);
            ages.insert(renewal, age);
            age < Duration::from_millis(pin.lease_ms)
        });
        Self { ages, storage: table.pins.values().map(|pin| pin.storage).collect() }
    }
}

/// One node's handle of the pins of a tree.
pub struct StoredTreePins {
    values: TreeValues,
    /// Counts the signs of pins since a collection last found none.
    requests: AtomicU64,
    observed: Mutex<ObservedPins>,
}

impl StoredTreePins {
    pub fn new(values: TreeValues) -> Self {
        Self { values, requests: AtomicU64::new(0), observed: Mutex::default() }
    }

    pub fn request_collection(&self) {
        self.requests.fetch_add(1, Ordering::AcqRel);
    }

    pub fn needs_collection(&self) -> bool {
        self.requests.load(Ordering::Acquire) > 0
    }

    pub async fn change(&self, id: u64, change: TreePinChange) -> Result<(), StateError> {
        self.update(|table| table.apply(id, change).map_err(StateError::Rejected)).await
    }

    /// Replaces all pins with one that keeps only pieces and never expires. Fails if there is a pin
    /// with a higher id.
    pub async fn supersede(&self, id: u64, pieces_until_ms: u64) -> Result<(), StateError> {
        let storage = Some(PinnedStorage { log: u64::MAX, pieces_until_ms });
        self.update(|table| {
            if table.pins.keys().any(|other| *other > id) {
                return Err(StateError::Unavailable("the job has restarted elsewhere".into()));
            }
            table.pins = [(id, StoredTreePin { lease_ms: u64::MAX, renewals: 0, storage })].into();
            Ok(())
        })
        .await
    }

    async fn update(
        &self,
        change: impl Fn(&mut TreePinTable) -> Result<(), StateError>,
    ) -> Result<(), StateError> {
        for _ in 0..MAX_ATTEMPTS {
            let (mut table, unchanged) = TreePinTable::load(&self.values).await?;
            change(&mut table)?;
            let stored = table.store(&self.values, unchanged).await;
            self.request_collection();
            if !matches!(stored, Err(StateError::Rejected(OpRejection::Mismatch(_)))) {
                return stored;
            }
        }
        Err(StateError::Unavailable("the pins of a file tree keep changing".into()))
    }

    /// Deletes values that the tree no longer uses, or defers that if a pin keeps them. Returns
    /// those for which it has to be tried again.
    pub async fn delete_or_defer(&self, unused: Vec<TreeValue>) -> Vec<TreeValue> {
        let Ok((table, _)) = TreePinTable::load(&self.values).await else { return unused };
        let (kept, garbage): (Vec<_>, Vec<_>) = unused.into_iter().partition(|it| table.keeps(*it));
        let mut failed = self.values.delete(garbage).await;
        for values in kept.chunks(NAMES_PER_APPEND) {
            let names = lines(values).into();
            if self.values.named(DEFERRED).write(WriteOp::AppendUnmetered, names).await.is_err() {
                failed.extend(values);
            }
        }
        if !table.pins.is_empty() {
            self.request_collection();
        }
        failed
    }

    /// Runs one round of expiry and of deferred deletions, `elapsed` after the previous one.
    pub async fn collect(&self, elapsed: Duration) -> Result<(), StateError> {
        let requests = self.requests.load(Ordering::Acquire);
        let previous = std::mem::take(&mut *self.observed.lock());
        let (mut table, unchanged) = TreePinTable::load(&self.values).await?;
        let count = table.pins.len();
        let observed = previous.advance(&mut table, elapsed);
        if table.pins.len() < count {
            table.store(&self.values, unchanged).await?;
            tracing::info!("removed an expired pin of a file tree");
        }
        if table.pins.is_empty() || observed.storage != previous.storage {
            let is_complete = self.delete_deferred().await?;
            if is_complete && table.pins.is_empty() {
                self.requests.fetch_sub(requests, Ordering::AcqRel);
            }
        }
        *self.observed.lock() = observed;
        Ok(())
    }

    /// Returns whether no deferred deletion remains.
    async fn delete_deferred(&self) -> Result<bool, StateError> {
        let list = self.deferred().await?;
        if list.0.is_empty() {
            return Ok(true);
        }
        // The pins are read after the list, which may have entries for a pin that is new.
        let (table, _) = TreePinTable::load(&self.values).await?;
        self.prune(list, |value| table.keeps(value)).await
    }

    /// The values whose deletion is deferred, and the condition that the list is unchanged.
    pub async fn deferred(&self) -> Result<(Vec<TreeValue>, WriteCondition), StateError> {
        let (names, unchanged) = read_whole(&self.values.named(DEFERRED)).await?;
        let values = String::from_utf8_lossy(&names).lines().filter_map(TreeValue::parse).collect();
        Ok((values, unchanged))
    }

    /// Deletes the values of that list that are not to be kept. Returns whether none remains.
    pub async fn prune(
        &self,
        (values, unchanged): (Vec<TreeValue>, WriteCondition),
        keeps: impl Fn(TreeValue) -> bool,
    ) -> Result<bool, StateError> {
        let (mut kept, garbage): (Vec<_>, Vec<_>) = values.into_iter().partition(|it| keeps(*it));
        if garbage.is_empty() {
            return Ok(kept.is_empty());
        }
        let list = self.values.named(DEFERRED);
        kept.extend(self.values.delete(garbage).await);
        match replace_or_delete(list, lines(&kept).as_bytes(), unchanged).await {
            // Deleting the same values again later is harmless.
            Err(StateError::Rejected(OpRejection::Mismatch(_))) => Ok(false),
            replaced => replaced.map(|()| kept.is_empty()),
        }
    }
}

fn lines(values: &[TreeValue]) -> String {
    values.iter().map(|value| value.name() + "\n").collect()
}

/// A missing value reads as empty. Also returns the condition that the value has not changed since.
async fn read_whole(value: &GlobalValue) -> Result<(Vec<u8>, WriteCondition), StateError> {
    let first = match value.read_first(ByteExtent { off: 0, len: MAX_FRAGMENT as u64 }).await {
        Err(StateError::Rejected(OpRejection::Missing)) => {
            return Ok((Vec::new(), WriteCondition::Missing));
        }
        first => first?,
    };
    let (mut bytes, whole) = (first.bytes.to_vec(), ByteExtent { off: 0, len: first.len });
    let mut rest = value.read_rest(whole, bytes.len() as u64, first.version);
    while let Some(fragment) = rest.next().await {
        bytes.extend_from_slice(&fragment?);
    }
    Ok((bytes, WriteCondition::Version(first.version)))
}

/// Deletes the value if `bytes` is empty.
async fn replace_or_delete(
    value: GlobalValue,
    bytes: &[u8],
    condition: WriteCondition,
) -> Result<(), StateError> {
    if bytes.is_empty() {
        return match value.delete(condition).await {
            Err(StateError::Rejected(OpRejection::Missing)) => Ok(()),
            deleted => deleted.map(drop),
        };
    }
    let mut writer = ValueWriter::new(value, 0);
    for fragment in bytes.chunks(MAX_FRAGMENT) {
        writer.write_fragment(Bytes::copy_from_slice(fragment), ()).await?;
    }
    writer.commit(ValueCommit { replace: true, condition }).await.map(drop)
}
