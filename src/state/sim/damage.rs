//! Faults that destroy durable data. Each starts from a healthy cluster, and knows which copies it
//! leaves intact.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use faasm_types::id::NodeId;
use faasm_wire::protocol::PROTOCOL_0_5;
use faasm_wire::state::repair::StoredItem;
use faasm_wire::state::shards::ShardId;
use rand::Rng;
use rand::seq::{IndexedRandom, IteratorRandom};

use super::disk::CrashKind;
use super::disk::file::PAGE;
use super::node::{STORE_DIR, SimNode};
use super::world::SimWorld;
use crate::store::{ReadableHashes, unreadable_records};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DamageKind {
    FlipBit,
    ZeroBlock,
    /// Overwrites a block with one from elsewhere on the disk.
    MisplaceBlock,
    UnreadableBlock,
    Truncate,
    Remove,
}

impl DamageKind {
    /// These affect only one page.
    const OF_A_PAGE: [Self; 5] =
        [Self::FlipBit, Self::FlipBit, Self::ZeroBlock, Self::MisplaceBlock, Self::UnreadableBlock];
    const ALL: [Self; 7] = [
        Self::FlipBit,
        Self::FlipBit,
        Self::ZeroBlock,
        Self::MisplaceBlock,
        Self::UnreadableBlock,
        Self::Truncate,
        Self::Remove,
    ];
}

/// Damage to several nodes, during which no other faults occur.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disaster {
    /// Every node has damaged chunks and checkpoints, but each has an intact copy.
    ScatteredDamage,
    /// Every node's log is damaged, but each needed record has an intact copy. A value may fail only
    /// if one replica loses a hash of it that another lacks.
    AllLogs,
    /// Many bits of the needed records are flipped on every node. Any item may fail, but no shard.
    AllRecords,
    /// The same value is damaged on every node.
    LostValue,
    /// All but one node lose the ends of their logs, and return before that one.
    IntactNodeReturnsLast,
    /// While one node is down, the primary's disk is lost just after it has rebuilt another.
    SourceLostAfterImport,
    /// The only intact replica is down for so long that another node replaces it.
    IntactReplicaMoved,
}

fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

fn files_in(node: &SimNode, dir: &str) -> Vec<PathBuf> {
    node.disk.lock().tree.walk(&Path::new(STORE_DIR).join(dir))
}

fn remove(node: &SimNode, path: &Path) {
    let mut disk = node.disk.lock();
    if disk.tree.resolve(path).is_ok() {
        disk.has_failed = true;
        disk.tree.remove(path).expect("the path exists");
        disk.tree.sync_names(None);
    }
}

impl SimWorld {
    /// Damages a file at an offset that `accepts`, if a random one is.
    fn damage_file(
        &mut self,
        node: &SimNode,
        path: &Path,
        kind: DamageKind,
        accepts: impl Fn(u64) -> bool,
    ) {
        let mut disk = node.disk.lock();
        disk.has_failed = true;
        let mut block = [0; PAGE];
        if let Some(other) = disk.tree.files.values().choose(&mut self.rng) {
            other.read(0, &mut block);
        }
        let Ok(inode) = disk.tree.resolve(path) else { return };
        let file = disk.tree.files.get_mut(&inode).expect("only files are damaged");
        let off = self.rng.random_range(0..file.used_len().max(1));
        // Element bounds from before protocol version 14 are valid in any place.
        let is_undetectable = kind == DamageKind::MisplaceBlock
            && self.config.version < PROTOCOL_0_5
            && name_of(path).starts_with('b');
        if !accepts(off) || is_undetectable {
            return;
        }
        tracing::info!(node = %node.id, ?path, ?kind, off, "damaging a file");
        let page = off - off % PAGE as u64;
        match kind {
            DamageKind::FlipBit => {
                let mut byte = [0];
                file.read(off, &mut byte);
                file.corrupt(off, &[byte[0] ^ (1 << self.rng.random_range(0..8))]);
            }
            DamageKind::ZeroBlock => file.corrupt(page, &[0; PAGE]),
            DamageKind::MisplaceBlock => file.corrupt(page, &block),
            DamageKind::UnreadableBlock => file.make_unreadable(off),
            DamageKind::Truncate => {
                file.set_len(off);
                file.sync(|| true);
            }
            DamageKind::Remove => {
                drop(disk);
                remove(node, path);
            }
        }
    }

    /// Stops or crashes the nodes, or leaves them running.
    async fn maybe_take_down(&mut self, nodes: &[std::sync::Arc<SimNode>], may_run: bool) {
        let way = self.rng.random_range(0..if may_run { 4 } else { 3 });
        for node in nodes {
            match way {
                0 => node.stop().await,
                1 => node.crash(CrashKind::Kill),
                2 => node.crash(CrashKind::PowerFailure),
                _ => node.clean_up(),
            }
        }
    }

    /// Damages anything on one node. The other replicas are enough, whatever other faults occur.
    pub async fn damage_one_node(&mut self) {
        let node = self.random_node();
        if self.rng.random_ratio(1, 6) {
            tracing::info!(node = %node.id, "replacing the disk");
            node.crash(CrashKind::Kill);
            remove(&node, Path::new(STORE_DIR));
        } else {
            // Without a scrub, a running node keeps the damage until the next round adds more.
            let may_run = self.repairs() || self.nodes.len() > 2;
            self.maybe_take_down(std::slice::from_ref(&node), may_run).await;
            // Without logged hashes, a replay can give a damaged chunk a valid checksum.
            let dir = if self.repairs() { self.pick(&["", "values", "log"]) } else { "log" };
            let files = files_in(&node, dir);
            let count = self.pick(&[1, 3, 30]);
            for path in files.choose_multiple(&mut self.rng, count) {
                let kind = self.pick(&DamageKind::ALL);
                // Without a summary, a log does not notice that a whole file is missing.
                if self.repairs() || !matches!(kind, DamageKind::Remove | DamageKind::Truncate) {
                    self.damage_file(&node, path, kind, |_| true);
                }
            }
        }
        node.status.lock().should_run = true;
    }

    /// The disasters that this cluster should survive.
    pub fn survivable_disasters(&self) -> Vec<Disaster> {
        let mut all = Vec::new();
        if self.repairs() {
            all.extend([Disaster::ScatteredDamage, Disaster::AllLogs, Disaster::LostValue]);
        }
        if self.repairs() && self.nodes.len() > 3 {
            all.push(Disaster::IntactReplicaMoved);
        }
        if self.nodes.len() == 3 {
            all.extend([Disaster::IntactNodeReturnsLast, Disaster::SourceLostAfterImport]);
        }
        all
    }

    pub async fn cause(&mut self, disaster: Disaster) {
        tracing::info!(?disaster, "causing a disaster");
        match disaster {
            Disaster::ScatteredDamage => self.scatter_damage().await,
            Disaster::AllLogs => self.damage_all_logs().await,
            Disaster::AllRecords => self.damage_all_records().await,
            Disaster::IntactReplicaMoved => self.move_intact_replica().await,
            Disaster::LostValue => self.lose_value().await,
            Disaster::IntactNodeReturnsLast => self.return_intact_node_last().await,
            Disaster::SourceLostAfterImport => self.lose_source_after_import().await,
        }
        self.start_all();
    }

    async fn scatter_damage(&mut self) {
        self.maybe_take_down(&self.nodes.clone(), true).await;
        let table = self.cluster.raft.state().table.clone();
        for (shard, entry) in table.iter() {
            for (position, id) in entry.in_sync.iter().enumerate() {
                let node = self.node(*id).clone();
                let is_spared = |number: u64| number as usize % entry.in_sync.len() == position;
                let checkpoint_copy = self.pick(&["meta-", "copy-"]);
                for path in files_in(&node, &format!("values/{}", shard.0)) {
                    let name = name_of(&path);
                    let (any, of_a_page) =
                        (self.pick(&DamageKind::ALL), self.pick(&DamageKind::OF_A_PAGE));
                    if name.starts_with(checkpoint_copy) {
                        self.damage_file(&node, &path, any, |_| true);
                    } else if name.starts_with(['v', 'b']) {
                        self.damage_file(&node, &path, of_a_page, |off| {
                            !is_spared(off / PAGE as u64)
                        });
                    } else if name.starts_with('r') {
                        // These files differ between the replicas.
                        self.damage_file(&node, &path, any, |_| !is_spared(0));
                    }
                }
            }
        }
    }

    /// An only member is stopped cleanly, so that it needs none of its records.
    async fn damage_all_logs(&mut self) {
        let is_clean = self.nodes.len() == 1 || self.rng.random();
        self.workload.state.lock().is_paused = is_clean;
        if is_clean {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        for node in &self.nodes {
            if is_clean { node.stop().await } else { node.crash(CrashKind::Kill) }
        }
        self.workload.state.lock().is_paused = false;
        let table = self.cluster.raft.state().table.clone();
        let mut losses: BTreeMap<(ShardId, u64), BTreeSet<_>> = BTreeMap::new();
        let intact_hashes = self.readable_hashes();
        for node in self.nodes.clone() {
            let intact = node.disk.lock().tree.clone();
            let Some(path) = files_in(&node, "log").choose(&mut self.rng).cloned() else {
                continue;
            };
            let kind = self.pick(&DamageKind::ALL);
            self.damage_file(&node, &path, kind, |_| true);
            let lost =
                unreadable_records(&node.store_dir(), true).expect("the log should be readable");
            // The newest records may be missing on the other nodes anyway.
            let is_last_copy = |record: &(ShardId, u64)| {
                let replicas = table.get(record.0).map_or(0, |entry| entry.in_sync.len());
                losses.get(record).map_or(0, BTreeSet::len) + 1 >= replicas
            };
            if lost.iter().any(is_last_copy) {
                tracing::info!(node = %node.id, "undoing the damage, which destroys a last copy");
                node.disk.lock().tree = intact;
            } else {
                for record in lost {
                    losses.entry(record).or_default().insert(node.id);
                }
            }
        }
        let hashes = self.readable_hashes();
        for (node, intact) in intact_hashes {
            for (hash, key) in intact.logged {
                let replicas = table.get(hash.0).map_or(&[][..], |entry| &entry.in_sync);
                let lacks = |node: &NodeId| !hashes[node].covers(hash);
                if let Some(key) = key
                    && replicas.contains(&node)
                    && lacks(&node)
                    && replicas.iter().any(|other| *other != node && lacks(other))
                {
                    tracing::info!(%node, %key, "the damage may have destroyed a needed hash");
                    self.may_be_lost.insert(StoredItem::Value(key));
                }
            }
        }
    }

    fn readable_hashes(&self) -> BTreeMap<NodeId, ReadableHashes> {
        let read = |node: &SimNode| ReadableHashes::read(&node.store_dir());
        let read = |node| read(node).expect("the log should be readable");
        self.nodes.iter().map(|node| (node.id, read(node))).collect()
    }

    async fn damage_all_records(&mut self) {
        self.nodes.iter().for_each(|node| node.crash(CrashKind::Kill));
        for node in self.nodes.clone() {
            let files = files_in(&node, "log");
            for _ in 0..self.pick(&[5, 40]) {
                let intact = node.disk.lock().tree.clone();
                let path =
                    files.iter().rev().take(3).choose(&mut self.rng).expect("a log has files");
                self.damage_file(&node, path, DamageKind::FlipBit, |_| true);
                // A second flip in the same record can destroy both copies of its head.
                let lost = unreadable_records(&node.store_dir(), false);
                if !lost.expect("the log should be readable").is_empty() {
                    node.disk.lock().tree = intact;
                }
            }
        }
        let state = self.workload.state.lock();
        self.may_be_lost.extend(state.histories.keys().cloned().map(StoredItem::Value));
        self.may_be_lost.extend(state.rows.keys().copied().map(StoredItem::Call));
    }

    async fn lose_value(&mut self) {
        let key = self.workload.state.lock().histories.keys().cloned().choose(&mut self.rng);
        let key = key.expect("there are values");
        let mut names = BTreeSet::new();
        for store in self.nodes.iter().filter_map(|node| node.running()?.repair.driver.store()) {
            names.extend(store.file_names_of(&key));
        }
        self.maybe_take_down(&self.nodes.clone(), true).await;
        let kind = self.pick(&DamageKind::ALL);
        for node in self.nodes.clone() {
            for path in files_in(&node, &format!("values/{}", key.shard().0)) {
                if names.contains(name_of(&path)) {
                    self.damage_file(&node, &path, kind, |_| true);
                }
            }
        }
        self.may_be_lost.insert(StoredItem::Value(key));
    }

    async fn move_intact_replica(&mut self) {
        self.workload.state.lock().is_paused = true;
        tokio::time::sleep(Duration::from_secs(10)).await;
        let state = self.cluster.raft.state();
        let replicas = &state.table.get(ShardId(0)).expect("the shard exists").in_sync;
        let intact = self.pick(replicas);
        for node in &self.nodes {
            node.stop().await;
        }
        for node in self.nodes.clone().iter().filter(|node| node.id != intact) {
            for path in files_in(node, "values/0") {
                if name_of(&path).starts_with(['v', 'b', 'r']) {
                    self.damage_file(node, &path, DamageKind::FlipBit, |_| true);
                }
            }
            node.status.lock().should_run = true;
        }
        tokio::time::sleep(Duration::from_secs(60)).await;
        // A write to a damaged chunk could make the intact copy useless.
        self.start_all();
        tokio::time::sleep(Duration::from_secs(60)).await;
    }

    async fn return_intact_node_last(&mut self) {
        self.nodes.iter().for_each(|node| node.crash(CrashKind::Kill));
        let intact = self.random_node();
        for node in self.nodes.clone().iter().filter(|node| node.id != intact.id) {
            let files = files_in(node, "log");
            if let Some(newest) = files.iter().rfind(|path| name_of(path).ends_with(".raftlog")) {
                self.damage_file(node, newest, DamageKind::ZeroBlock, |_| true);
            }
            remove(node, &Path::new(STORE_DIR).join("log-summary"));
            node.status.lock().should_run = true;
        }
        self.run_for(20_000).await;
    }

    async fn lose_source_after_import(&mut self) {
        let shard = ShardId(0);
        let state = self.cluster.raft.state();
        let entry = state.table.get(shard).expect("the shard exists");
        let source = self.node(entry.owner).clone();
        let follower = entry.in_sync.iter().find(|node| **node != entry.owner);
        let importer = self.node(*follower.expect("the shard has followers")).clone();
        self.nodes.iter().for_each(|node| node.crash(CrashKind::Kill));
        remove(&importer, Path::new(STORE_DIR));
        source.status.lock().should_run = true;
        importer.status.lock().should_run = true;
        let is_imported = || {
            let store = importer.running().and_then(|running| running.repair.driver.store());
            store.is_some_and(|store| store.shard_status(shard).is_ok_and(|status| !status.blank))
        };
        for _ in 0..20_000 {
            if is_imported() {
                break;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        self.run_for(3).await;
        source.crash(CrashKind::Kill);
        remove(&source, Path::new(STORE_DIR));
        source.status.lock().should_run = true;
        self.run_for(20_000).await;
    }
}
