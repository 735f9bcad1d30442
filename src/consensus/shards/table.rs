//! The replicated table of shards, with their primaries and replicas. It is pure and deterministic.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::consensus::membership::members::MemberTable;
use crate::id::NodeId;
use crate::plural::counted;
use crate::wire::MalformedMessage;
use crate::wire::shards::{
    COPIES, SHARDS, ShardChange, ShardCommand, ShardEntry, ShardId, ShardStep,
};

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ShardTable {
    /// Indexed by shard id. It is empty until the first shard is created.
    table: Vec<Option<Arc<ShardEntry>>>,
}

/// The context in which a change is validated.
#[derive(Clone, Copy)]
pub struct ShardJudge<'a> {
    pub members: &'a MemberTable,
    /// Whether a node has a live session.
    pub live: &'a dyn Fn(NodeId) -> bool,
    pub proposer: NodeId,
}

impl ShardTable {
    pub fn get(&self, id: ShardId) -> Option<&Arc<ShardEntry>> {
        self.table.get(usize::from(id.0))?.as_ref()
    }

    /// The shards that have been created, in order.
    pub fn iter(&self) -> impl Iterator<Item = (ShardId, &Arc<ShardEntry>)> {
        let numbered = (0..SHARDS).zip(&self.table);
        numbered.filter_map(|(id, shard)| Some((ShardId(id), shard.as_ref()?)))
    }

    /// Whether no shard has been created yet.
    pub fn is_empty(&self) -> bool {
        self.table.iter().all(Option::is_none)
    }

    /// The shards that differ from those of an older table.
    pub fn changed_since(&self, older: &Self) -> Vec<ShardId> {
        let differs = |id: &ShardId| self.get(*id) != older.get(*id);
        (0..SHARDS).map(ShardId).filter(differs).collect()
    }

    pub(in crate::consensus) fn image(&self) -> Vec<(ShardId, ShardEntry)> {
        self.iter().map(|(id, shard)| (id, ShardEntry::clone(shard))).collect()
    }

    pub(in crate::consensus) fn restore(
        image: Vec<(ShardId, ShardEntry)>,
    ) -> Result<Self, MalformedMessage> {
        let mut shards = Self::default();
        for (id, shard) in image {
            if id.0 >= SHARDS || !shard.in_sync.contains(&shard.owner) {
                let why = format!("{id} is out of range, or its primary is not in sync");
                return Err(MalformedMessage { what: "state snapshot", why });
            }
            shards.put(id, shard);
        }
        Ok(shards)
    }

    fn put(&mut self, id: ShardId, shard: ShardEntry) {
        debug_assert!(shard.in_sync.contains(&shard.owner), "the primary of {id} is not in sync");
        self.table.resize(usize::from(SHARDS), None);
        self.table[usize::from(id.0)] = Some(Arc::new(shard));
    }

    /// Applies the valid changes of a command. The error is that of the first invalid one.
    pub fn apply(&mut self, command: &ShardCommand, judge: ShardJudge<'_>) -> Result<(), String> {
        if command.changes.len() > usize::from(SHARDS) {
            return Err(format!("a command can change at most {SHARDS} shards"));
        }
        let mut refused = Ok(());
        for change in &command.changes {
            let made = self.change(change, judge);
            refused = refused.and(made);
        }
        refused
    }

    /// Validates and applies one change.
    pub fn change(&mut self, change: &ShardChange, judge: ShardJudge<'_>) -> Result<(), String> {
        let id = change.shard;
        if id.0 >= SHARDS {
            return Err(format!("{id} does not exist"));
        }
        let now = self.get(id).cloned();
        let revision = now.as_ref().map_or(0, |shard| shard.revision);
        if revision != change.was {
            return Err(format!("{id} has revision {revision}, not {}", change.was));
        }
        let after = match (now, &change.step) {
            (None, ShardStep::Found { targets }) => found(targets, judge)?,
            (None, _) => return Err(format!("{id} has not been created yet")),
            (Some(_), ShardStep::Found { .. }) => {
                return Err(format!("{id} has already been created"));
            }
            (Some(shard), step) => {
                let mut shard = ShardEntry::clone(&shard);
                step_of(&mut shard, step, judge).map_err(|why| format!("{id}: {why}"))?;
                shard.revision += 1;
                shard
            }
        };
        self.put(id, after);
        Ok(())
    }

    /// The shards whose only in-sync replica is on this node.
    pub fn only_at(&self, node: NodeId) -> Vec<ShardId> {
        self.iter().filter(|(_, shard)| shard.in_sync == [node]).map(|(id, _)| id).collect()
    }

    /// Checks that removing a member loses no data. A node without a session can always be removed,
    /// since a node that has failed permanently could otherwise never be.
    pub fn allow_removal(&self, node: NodeId, judge: ShardJudge<'_>) -> Result<(), String> {
        let only = self.only_at(node).len();
        if only == 0 || judge.members.all().len() < 2 || !(judge.live)(node) {
            return Ok(());
        }
        Err(format!(
            "node {node} has the only in-sync replica of {}; drain it and wait until the data has \
             been copied to other nodes",
            counted(only, "state shard")
        ))
    }

    /// The number of shards that have an in-sync replica on this node.
    pub fn kept_by(&self, node: NodeId) -> usize {
        self.iter().filter(|(_, shard)| shard.in_sync.contains(&node)).count()
    }

    /// Removes nodes that are not members any more from all shards.
    pub fn keep_members(&mut self, judge: ShardJudge<'_>) {
        let nodes = self.iter().flat_map(|(_, shard)| shard.in_sync.iter().chain(&shard.targets));
        let gone: BTreeSet<NodeId> =
            nodes.copied().filter(|node| judge.members.get(*node).is_none()).collect();
        gone.into_iter().for_each(|node| self.remove(node, judge));
    }

    /// Removes a former member from all shards. Where it was the primary, an in-sync replica is
    /// promoted, preferably a live one. Where it had the only in-sync replica, the data is lost,
    /// and another member starts with an empty shard.
    pub fn remove(&mut self, node: NodeId, judge: ShardJudge<'_>) {
        let touched = |(_, shard): &(ShardId, &Arc<ShardEntry>)| {
            shard.in_sync.contains(&node) || shard.targets.contains(&node)
        };
        let shards: Vec<_> =
            self.iter().filter(touched).map(|(id, s)| (id, ShardEntry::clone(s))).collect();
        for (id, mut shard) in shards {
            shard.in_sync.retain(|member| *member != node);
            shard.targets.retain(|member| *member != node);
            let known = shard.in_sync.iter().chain(&shard.targets).copied();
            let mut heirs = known.chain(judge.members.all().keys().copied());
            let heir = if shard.in_sync.is_empty() {
                heirs.next()
            } else {
                let live = shard.in_sync.iter().find(|member| (judge.live)(**member));
                live.or(shard.in_sync.first()).copied()
            };
            // The last member is never removed.
            let Some(heir) = heir else { continue };
            if shard.in_sync.is_empty() {
                shard.in_sync.push(heir);
            }
            if shard.targets.is_empty() {
                shard.targets.push(heir);
            }
            if shard.owner == node {
                shard.owner = heir;
                shard.epoch += 1;
            }
            shard.revision += 1;
            self.put(id, shard);
        }
    }
}

fn found(targets: &[NodeId], judge: ShardJudge<'_>) -> Result<ShardEntry, String> {
    check_targets(targets, judge)?;
    let owner = *targets.first().ok_or("the shard has no targets")?;
    let (in_sync, targets) = (targets.to_vec(), targets.to_vec());
    Ok(ShardEntry { epoch: 1, revision: 1, owner, in_sync, targets })
}

fn step_of(shard: &mut ShardEntry, step: &ShardStep, judge: ShardJudge<'_>) -> Result<(), String> {
    let by_owner = judge.proposer == shard.owner;
    match step {
        ShardStep::Found { .. } => return Err("the shard has already been created".into()),
        ShardStep::Aim { targets } => {
            check_targets(targets, judge)?;
            shard.targets.clone_from(targets);
        }
        ShardStep::Promote { owner } => {
            if *owner == shard.owner {
                return Err(format!("node {owner} is already the primary"));
            }
            if !shard.in_sync.contains(owner) {
                return Err(format!("node {owner} is not in sync"));
            }
            if !by_owner && (judge.live)(shard.owner) {
                return Err(format!("the session of the primary, node {}, is live", shard.owner));
            }
            if !(judge.live)(*owner) {
                return Err(format!("node {owner} has no live session"));
            }
            shard.owner = *owner;
            shard.epoch += 1;
        }
        ShardStep::Admit { node } => {
            if !by_owner {
                return Err(format!("only the primary, node {}, can admit replicas", shard.owner));
            }
            if !shard.targets.contains(node) {
                return Err(format!("node {node} is not a target"));
            }
            if shard.in_sync.contains(node) {
                return Err(format!("node {node} is already in sync"));
            }
            if !(judge.live)(*node) {
                return Err(format!("node {node} has no live session"));
            }
            shard.in_sync.push(*node);
        }
        ShardStep::Drop { node } => {
            if *node == shard.owner {
                return Err(format!("node {node} is the primary"));
            }
            if !shard.in_sync.contains(node) {
                return Err(format!("node {node} is not in sync"));
            }
            if !by_owner && (judge.live)(*node) && shard.targets.contains(node) {
                return Err(format!(
                    "node {node} is a live target, so only the primary can drop it"
                ));
            }
            if shard.in_sync.len() <= shard.quorum() {
                let quorum = shard.quorum();
                return Err(format!("dropping node {node} would break the quorum of {quorum}"));
            }
            shard.in_sync.retain(|member| member != node);
        }
    }
    Ok(())
}

fn check_targets(targets: &[NodeId], judge: ShardJudge<'_>) -> Result<(), String> {
    if targets.is_empty() || targets.len() > COPIES {
        return Err(format!("a shard must have 1 to {COPIES} replicas"));
    }
    for (at, node) in targets.iter().enumerate() {
        if judge.members.get(*node).is_none() {
            return Err(format!("node {node} is not a member"));
        }
        if targets.iter().take(at).any(|other| other == node) {
            return Err(format!("node {node} is listed twice"));
        }
    }
    Ok(())
}

#[cfg(test)]
#[path = "table_tests.rs"]
mod tests;
