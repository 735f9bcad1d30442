//! Makes users' file trees usable again after shards were lost or rolled back.
//!
//! A tree's log and the pointer to it are in different shards. With only the pointer, every access
//! would fail; with only the log, the tree would seem empty and its files would be collected. The
//! repair points each tree to its newest remaining log, or lets it start empty if there is none.
//! It changes nothing in an intact tree, so it may run while the tree is in use.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_wire::state::shards::{FILE_KEY_PREFIX, SHARDS, StateKey};
use faasm_wire::state::{ByteExtent, ListValues, OpRejection, WriteCondition};

use super::PAGE_SIZE;
use super::log::StoredTreeLog;
use super::pins::DEFERRED;
use super::values::HOME;
use crate::State;
use crate::global::{GlobalTier, StateError};
use crate::stream::GlobalValue;

const LIST_TIMEOUT: Duration = Duration::from_secs(15);

/// The repair is incomplete and must be repeated.
#[derive(Debug, thiserror::Error)]
pub enum TreeRepairError {
    #[error("only {0} of {SHARDS} shards are available")]
    Unavailable(u32),
    #[error(transparent)]
    State(#[from] StateError),
}

/// Repairs the trees of all users.
pub async fn repair_trees(state: &State) -> Result<(), TreeRepairError> {
    let mut logs: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for key in list(state, "newest").await? {
        logs.entry(key.user).or_default();
    }
    for key in list(state, "log-").await? {
        let position = key.key.rsplit('-').next().and_then(|hex| u64::from_str_radix(hex, 16).ok());
        logs.entry(key.user).or_default().extend(position);
    }
    for (user, logs) in logs {
        repair_tree(&state.global(), &user, logs.into_iter().max()).await?;
    }
    Ok(())
}

fn key_of(name: &str) -> String {
    format!("{FILE_KEY_PREFIX}{HOME}/{name}")
}

async fn list(state: &State, name: &str) -> Result<Vec<StateKey>, TreeRepairError> {
    let mut keys: Vec<StateKey> = Vec::new();
    loop {
        let (user, prefix, after) = (String::new(), key_of(name), keys.last().cloned());
        let list = ListValues { user, prefix, after, limit: PAGE_SIZE };
        match state.list(list, Instant::now() + LIST_TIMEOUT).await {
            (_, shards) if shards < SHARDS.into() => {
                return Err(TreeRepairError::Unavailable(shards));
            }
            (page, _) if page.is_empty() => return Ok(keys),
            (page, _) => keys.extend(page.into_iter().map(|value| value.key)),
        }
    }
}

/// `newest` is the position of the user's newest remaining log.
async fn repair_tree(
    global: &Arc<dyn GlobalTier>,
    user: &str,
    newest: Option<u64>,
) -> Result<(), StateError> {
    let value = |name: &str| {
        GlobalValue::new(global.clone(), StateKey { user: user.to_owned(), key: key_of(name) })
    };
    let log = |position: u64| value(&format!("log-{position:016x}"));
    let pointer = value("newest");
    let unchanged = match pointer.read_first(ByteExtent { off: 0, len: 8 }).await {
        Ok(found) => {
            let position = found.bytes.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
            if log(position).stat().await?.is_some() {
                return Ok(());
            }
            WriteCondition::Version(found.version)
        }
        // The first log needs no pointer.
        Err(StateError::Rejected(OpRejection::Missing)) if newest.unwrap_or(0) == 0 => {
            return Ok(());
        }
        Err(StateError::Rejected(OpRejection::Missing)) => WriteCondition::Missing,
        Err(error) => return Err(error),
    };
    // The tree goes back to an earlier log, so what was garbage may be in use again.
    match value(DEFERRED).delete(WriteCondition::Any).await {
        Ok(_) | Err(StateError::Rejected(OpRejection::Missing)) => {}
        Err(error) => return Err(error),
    }
    let Some(position) = newest else {
        pointer.delete(unchanged).await?;
        tracing::warn!(user, "the user's files were lost with their shard; starting empty");
        return Ok(());
    };
    let bytes = vec![Bytes::copy_from_slice(&position.to_le_bytes())];
    StoredTreeLog::write_value(pointer, bytes, unchanged).await?;
    tracing::warn!(user, "restored the user's files from their newest remaining log");
    // A client may have started a new first log before this repair.
    if position > 0 && log(0).stat().await?.is_some() {
        log(0).delete(WriteCondition::Any).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use faasm_files::change::{NewEntry, ROOT, TreeChange};
    use faasm_files::{FileError, TreeMount};
    use faasm_types::id::Name;
    use faasm_util::budget::ByteBudget;

    use super::*;
    use crate::fake::{MemoryPrimary, tree_log};

    /// A tree with a file `f0`, whose log has been compacted.
    struct Tree {
        global: Arc<dyn GlobalTier>,
        log: u64,
    }

    impl Tree {
        async fn compacted() -> Self {
            let mut tree = Self { global: MemoryPrimary::new(), log: 0 };
            let (mount, user) = (tree.mount(), Name::new("u").unwrap());
            for number in 0..10_000 {
                mount.commit_change(create(&format!("f{number}"))).await.unwrap();
                tokio::task::yield_now().await;
                tree.log = tree_log(tree.global.clone(), &user, 1).newest().await.unwrap();
                if tree.log > 0 {
                    return tree;
                }
            }
            panic!("the log was never compacted");
        }

        fn mount(&self) -> Arc<TreeMount> {
            let log = tree_log(self.global.clone(), &Name::new("u").unwrap(), 1);
            TreeMount::with_log(log, ByteBudget::new(1 << 20), &tokio::runtime::Handle::current())
        }

        async fn lose(&self, name: &str) {
            let key = StateKey { user: "u".into(), key: key_of(name) };
            GlobalValue::new(self.global.clone(), key).delete(WriteCondition::Any).await.unwrap();
        }

        async fn has_file(&self) -> Result<bool, FileError> {
            let mount = self.mount();
            mount.refresh().await?;
            Ok(mount.with_tree(|tree| tree.child(ROOT, "f0").is_ok()))
        }
    }

    fn create(name: &str) -> TreeChange {
        TreeChange::Create { directory: ROOT, name: name.into(), kind: NewEntry::File, mode: 0o644 }
    }

    #[tokio::test]
    async fn a_tree_that_lost_its_pointer_gets_its_files_back() {
        let tree = Tree::compacted().await;
        tree.lose("log-0000000000000000").await;
        tree.lose("newest").await;
        assert_eq!(tree.has_file().await, Ok(false));
        for _ in 0..2 {
            repair_tree(&tree.global, "u", Some(tree.log)).await.unwrap();
            assert_eq!(tree.has_file().await, Ok(true));
        }
    }

    #[tokio::test]
    async fn a_tree_that_lost_its_log_starts_empty() {
        let tree = Tree::compacted().await;
        tree.lose("log-0000000000000000").await;
        tree.lose(&format!("log-{:016x}", tree.log)).await;
        assert_eq!(tree.has_file().await, Err(FileError::Unavailable));
        repair_tree(&tree.global, "u", None).await.unwrap();
        assert_eq!(tree.has_file().await, Ok(false));
        tree.mount().commit_change(create("f0")).await.unwrap();
        assert_eq!(tree.has_file().await, Ok(true));
    }
}
