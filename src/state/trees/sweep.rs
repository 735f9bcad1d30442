//! Garbage collection for the values of file trees that were left behind because the node that
//! should have deleted them failed. Each node scans the values on the shards that it serves, and
//! deletes those that were unneeded in two consecutive passes, which are hours apart.
//!
//! A tree that has lost its log, or the pointer to it, appears to be empty or older than it is. The
//! sweep therefore trusts a tree only if all shards confirm that its log is the newest one.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::str::FromStr;
use std::time::{Duration, Instant};

use faasm_files::FileTrees;
use faasm_files::change::PieceId;
use faasm_types::id::{CallId, Name};
use faasm_wire::state::shards::{FILE_KEY_PREFIX, SHARDS, StateKey};
use faasm_wire::state::{ListValues, WriteCondition};
use futures_util::future::BoxFuture;

use super::content_cache;
use super::pins::TreePinTable;
use super::values::{HOME, TreeValue, TreeValues};
use super::{PAGE_SIZE, StateTrees};
use crate::stream::GlobalValue;

const LIST_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns whether a user's job is still known. If it is not, its files can no longer be requested.
pub type JobExistsCheck = Box<dyn Fn(String, CallId) -> BoxFuture<'static, bool> + Send + Sync>;

/// The values that a user's tree references.
struct NeededValues {
    log: u64,
    pieces: BTreeSet<PieceId>,
    pins: TreePinTable,
}

impl NeededValues {
    fn contains(&self, value: TreeValue) -> bool {
        match value {
            _ if self.pins.keeps(value) => true,
            TreeValue::Pointer => true,
            TreeValue::Log(at) => at >= self.log,
            TreeValue::Piece(piece) => self.pieces.contains(&piece),
        }
    }
}

/// Collects the garbage on one node's shards.
pub struct TreeSweep {
    trees: std::sync::Arc<StateTrees>,
    job_exists: JobExistsCheck,
    /// The values that were unneeded in the previous pass.
    candidates: HashSet<StateKey>,
}

impl TreeSweep {
    /// The first pass deletes nothing.
    pub fn new(trees: std::sync::Arc<StateTrees>, job_exists: JobExistsCheck) -> Self {
        Self { trees, job_exists, candidates: HashSet::new() }
    }

    /// Runs one pass, and returns the number of values deleted.
    pub async fn run_pass(&mut self) -> usize {
        let (mut after, mut unneeded) = (None, HashSet::new());
        let (mut homes, mut jobs) = (HashMap::new(), HashMap::new());
        loop {
            let (user, prefix) = (String::new(), FILE_KEY_PREFIX.to_string());
            let page = ListValues { user, prefix, after: after.take(), limit: PAGE_SIZE };
            let page = self.trees.list_served(page).await;
            let Some(last) = page.last() else { break };
            after = Some(last.clone());
            for key in page {
                if !self.is_needed(&key, &mut homes, &mut jobs).await {
                    unneeded.insert(key);
                }
            }
        }
        let garbage: Vec<_> =
            unneeded.iter().filter(|key| self.candidates.contains(*key)).collect();
        let mut removed = 0;
        for key in garbage {
            let value = GlobalValue::new(self.trees.global(), key.clone());
            removed += usize::from(value.delete(WriteCondition::Any).await.is_ok());
        }
        self.candidates = unneeded;
        removed
    }

    /// Whether a value is needed. In case of doubt, it is.
    async fn is_needed(
        &self,
        key: &StateKey,
        homes: &mut HashMap<String, Option<NeededValues>>,
        jobs: &mut HashMap<CallId, bool>,
    ) -> bool {
        let rest = key.key.strip_prefix(FILE_KEY_PREFIX).and_then(|rest| rest.split_once('/'));
        let Some((tree, value)) = rest else { return true };
        if let Some(is_kept) = content_cache::is_retained(tree) {
            return is_kept;
        }
        if let Some(job) = tree.strip_prefix("job-") {
            let job = job.split('-').next().and_then(|job| CallId::from_str(job).ok());
            let Some(job) = job else { return true };
            return match jobs.entry(job) {
                Entry::Occupied(known) => *known.get(),
                Entry::Vacant(vacant) => {
                    *vacant.insert((self.job_exists)(key.user.clone(), job).await)
                }
            };
        }
        let Some(value) = TreeValue::parse(value).filter(|_| tree == HOME) else { return true };
        if value == TreeValue::Pointer {
            return true;
        }
        if !homes.contains_key(&key.user) {
            homes.insert(key.user.clone(), self.needed_values(&key.user).await);
        }
        let needed = homes.get(&key.user).and_then(Option::as_ref);
        needed.is_none_or(|needed| needed.contains(value))
    }

    /// Returns the values that a user's tree needs, or `None` if it is unavailable or incomplete.
    async fn needed_values(&self, user: &str) -> Option<NeededValues> {
        let mount = self.trees.user_tree(&Name::new(user).ok()?);
        let (log, pieces) = mount.live_storage().await.ok()?;
        if self.newest_log(user).await? != log {
            return None;
        }
        let values = TreeValues::new(self.trees.global(), user, HOME);
        let (pins, _) = TreePinTable::load(&values).await.ok()?;
        Some(NeededValues { log, pieces, pins })
    }

    /// The position of the newest log of a user's tree, or `None` if it has no log or a shard is
    /// unavailable.
    async fn newest_log(&self, user: &str) -> Option<u64> {
        let prefix = format!("{FILE_KEY_PREFIX}{HOME}/log-");
        let mut last: Option<StateKey> = None;
        loop {
            let list = ListValues {
                user: user.to_owned(),
                prefix: prefix.clone(),
                after: last.clone(),
                limit: PAGE_SIZE,
            };
            let (mut page, shards) =
                self.trees.state().list(list, Instant::now() + LIST_TIMEOUT).await;
            if shards < u32::from(SHARDS) {
                return None;
            }
            // The keys sort like the positions.
            let Some(value) = page.pop() else { break };
            last = Some(value.key);
        }
        u64::from_str_radix(last?.key.strip_prefix(&prefix)?, 16).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_names_are_parsed() {
        let piece = PieceId { created_ms: 17, random: u64::MAX, pack_len: 255 };
        assert_eq!(TreeValue::parse("newest"), Some(TreeValue::Pointer));
        assert_eq!(TreeValue::parse("log-0000000000000fff"), Some(TreeValue::Log(4095)));
        let name = TreeValue::Piece(piece).name();
        assert_eq!(TreeValue::parse(&name), Some(TreeValue::Piece(piece)));
        for name in ["", "log-", "piece-1-2", "piece-1-2-fffffffff", "other"] {
            assert_eq!(TreeValue::parse(name), None, "{name}");
        }
    }

    #[test]
    fn a_tree_needs_its_newest_log_and_the_pieces_of_its_files() {
        let piece = |random| PieceId { created_ms: 1, random, pack_len: 0 };
        let needed =
            NeededValues { log: 10, pieces: [piece(1)].into(), pins: TreePinTable::default() };
        assert!(needed.contains(TreeValue::Log(10)) && needed.contains(TreeValue::Log(11)));
        assert!(!needed.contains(TreeValue::Log(9)));
        assert!(
            needed.contains(TreeValue::Piece(piece(1)))
                && !needed.contains(TreeValue::Piece(piece(2)))
        );
    }
}
