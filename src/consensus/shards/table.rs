//! The replicated table of shards, with their primaries and replicas. It is pure and deterministic.

use std::collections::BTreeSet;
use std::sync::Arc;

use faasm_types::id::NodeId;
use faasm_wire::MalformedMessage;
use faasm_wire::state::shards::{
    SHARDS, ShardChange, ShardCommand, ShardEntry, ShardId, ShardStep,
};

use crate::membership::members::MemberTable;
use crate::rejection::{NotRemovable, ShardChangeError};

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ShardTable {
    /// Indexed by shard id. It is empty until the first shard is created.
    table: Vec<Option<Arc<ShardEntry>>>,
}

/// The context in which a change is validated.
#[derive(Clone, Copy)]
pub struct ShardChangeContext<'a> {
    pub members: &'a MemberTable,
    /// Whether a node has a live session.
    pub live: &'a dyn Fn(NodeId) -> bool,
    pub proposer: NodeId,
    /// The cluster's number of replicas, which limits the targets of a shard.
    pub replicas: usize,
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

    pub(crate) fn snapshot(&self) -> Vec<(ShardId, ShardEntry)> {
        self.iter().map(|(id, shard)| (id, ShardEntry::clone(shard))).collect()
    }

    pub(crate) fn restore(snapshot: Vec<(ShardId, ShardEntry)>) -> Result<Self, MalformedMessage> {
        let mut shards = Self::default();
        for (id, shard) in snapshot {
            if id.0 >= SHARDS || !shard.in_sync.contains(&shard.owner) {
                let reason = format!("{id} is out of range, or its primary is not in sync");
                return Err(MalformedMessage { what: "state snapshot", reason });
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
    pub fn apply(
        &mut self,
        command: &ShardCommand,
        context: ShardChangeContext<'_>,
    ) -> Result<(), ShardChangeError> {
        if command.changes.len() > usize::from(SHARDS) {
            return Err(ShardChangeError::TooManyChanges);
        }
        let mut result = Ok(());
        for change in &command.changes {
            result = result.and(self.apply_change(change, context));
        }
        result
    }

    /// Validates and applies one change.
    pub fn apply_change(
        &mut self,
        change: &ShardChange,
        context: ShardChangeContext<'_>,
    ) -> Result<(), ShardChangeError> {
        let id = change.shard;
        if id.0 >= SHARDS {
            return Err(ShardChangeError::NoSuchShard(id));
        }
        let current = self.get(id).cloned();
        let revision = current.as_ref().map_or(0, |shard| shard.revision);
        if revision != change.expected_revision {
            return Err(ShardChangeError::Revision(id, revision, change.expected_revision));
        }
        let after = match (current, &change.step) {
            (None, ShardStep::Create { targets }) => create_shard(targets, context)?,
            (None, _) => return Err(ShardChangeError::NotCreated(id)),
            (Some(_), ShardStep::Create { .. }) => {
                return Err(ShardChangeError::AlreadyCreated(id));
            }
            (Some(shard), step) => {
                let mut shard = ShardEntry::clone(&shard);
                apply_step(&mut shard, step, context)
                    .map_err(|reason| ShardChangeError::Step(id, Box::new(reason)))?;
                shard.revision += 1;
                shard
            }
        };
        self.put(id, after);
        Ok(())
    }

    /// The shards whose only in-sync replica is on this node.
    pub fn held_only_by(&self, node: NodeId) -> Vec<ShardId> {
        self.iter().filter(|(_, shard)| shard.in_sync == [node]).map(|(id, _)| id).collect()
    }

    /// Checks that removing a member loses no data. A node without a session can always be removed,
    /// since a node that has failed permanently could otherwise never be.
    pub fn check_removable(
        &self,
        node: NodeId,
        context: ShardChangeContext<'_>,
    ) -> Result<(), NotRemovable> {
        let count = self.held_only_by(node).len();
        if count == 0 || context.members.storage_nodes().count() < 2 || !(context.live)(node) {
            return Ok(());
        }
        Err(NotRemovable::OnlyReplica { node, count })
    }

    /// The number of shards that have an in-sync replica on this node.
    pub fn in_sync_count(&self, node: NodeId) -> usize {
        self.iter().filter(|(_, shard)| shard.in_sync.contains(&node)).count()
    }

    /// Removes nodes that are not members any more from all shards.
    pub fn retain_members(&mut self, context: ShardChangeContext<'_>) {
        let nodes = self.iter().flat_map(|(_, shard)| shard.in_sync.iter().chain(&shard.targets));
        let removed: BTreeSet<NodeId> =
            nodes.copied().filter(|node| context.members.get(*node).is_none()).collect();
        removed.into_iter().for_each(|node| self.remove(node, context));
    }

    /// Removes a former member from all shards. Where it was the primary, an in-sync replica is
    /// promoted, preferably a live one. Where it had the only in-sync replica, the data is lost,
    /// and another member starts with an empty shard.
    pub fn remove(&mut self, node: NodeId, context: ShardChangeContext<'_>) {
        let touched = |(_, shard): &(ShardId, &Arc<ShardEntry>)| {
            shard.in_sync.contains(&node) || shard.targets.contains(&node)
        };
        let shards: Vec<_> =
            self.iter().filter(touched).map(|(id, s)| (id, ShardEntry::clone(s))).collect();
        for (id, mut shard) in shards {
            shard.in_sync.retain(|member| *member != node);
            shard.targets.retain(|member| *member != node);
            let successor = if shard.in_sync.is_empty() {
                let others = context.members.storage_nodes().map(|member| member.node);
                shard.targets.iter().copied().chain(others).next()
            } else {
                let live = shard.in_sync.iter().find(|member| (context.live)(**member));
                live.or(shard.in_sync.first()).copied()
            };
            // The last storage node is never removed.
            let Some(successor) = successor else { continue };
            if shard.in_sync.is_empty() {
                shard.in_sync.push(successor);
            }
            if shard.targets.is_empty() {
                shard.targets.push(successor);
            }
            if shard.owner == node {
                shard.owner = successor;
                shard.epoch += 1;
            }
            shard.revision += 1;
            self.put(id, shard);
        }
    }
}

fn create_shard(
    targets: &[NodeId],
    context: ShardChangeContext<'_>,
) -> Result<ShardEntry, ShardChangeError> {
    check_targets(targets, context)?;
    let owner = *targets.first().ok_or(ShardChangeError::ReplicaCount(context.replicas))?;
    let (in_sync, targets) = (targets.to_vec(), targets.to_vec());
    Ok(ShardEntry { epoch: 1, revision: 1, owner, in_sync, targets })
}

fn apply_step(
    shard: &mut ShardEntry,
    step: &ShardStep,
    context: ShardChangeContext<'_>,
) -> Result<(), ShardChangeError> {
    let by_primary = context.proposer == shard.owner;
    match step {
        ShardStep::Create { .. } => unreachable!("`apply_change` handles the creation of a shard"),
        ShardStep::SetTargets { targets } => {
            check_targets(targets, context)?;
            shard.targets.clone_from(targets);
        }
        ShardStep::Promote { owner } => {
            if *owner == shard.owner {
                return Err(ShardChangeError::AlreadyPrimary(*owner));
            }
            if !shard.in_sync.contains(owner) {
                return Err(ShardChangeError::NotInSync(*owner));
            }
            if !by_primary && (context.live)(shard.owner) {
                return Err(ShardChangeError::PrimaryIsLive(shard.owner));
            }
            if !(context.live)(*owner) {
                return Err(ShardChangeError::NoSession(*owner));
            }
            shard.owner = *owner;
            shard.epoch += 1;
        }
        ShardStep::Admit { node } => {
            if !by_primary {
                return Err(ShardChangeError::OnlyPrimaryAdmits(shard.owner));
            }
            if !shard.targets.contains(node) {
                return Err(ShardChangeError::NotTarget(*node));
            }
            if shard.in_sync.contains(node) {
                return Err(ShardChangeError::AlreadyInSync(*node));
            }
            if !(context.live)(*node) {
                return Err(ShardChangeError::NoSession(*node));
            }
            shard.in_sync.push(*node);
        }
        ShardStep::Drop { node } => {
            if *node == shard.owner {
                return Err(ShardChangeError::IsPrimary(*node));
            }
            if !shard.in_sync.contains(node) {
                return Err(ShardChangeError::NotInSync(*node));
            }
            if !by_primary && (context.live)(*node) && shard.targets.contains(node) {
                return Err(ShardChangeError::LiveTarget(*node));
            }
            if shard.in_sync.len() <= shard.quorum() {
                return Err(ShardChangeError::BreaksQuorum(*node, shard.quorum()));
            }
            shard.in_sync.retain(|member| member != node);
        }
    }
    Ok(())
}

fn check_targets(
    targets: &[NodeId],
    context: ShardChangeContext<'_>,
) -> Result<(), ShardChangeError> {
    if targets.is_empty() || targets.len() > context.replicas {
        return Err(ShardChangeError::ReplicaCount(context.replicas));
    }
    for (index, node) in targets.iter().enumerate() {
        if context.members.get(*node).is_none() {
            return Err(ShardChangeError::NotMember(*node));
        }
        if targets[..index].contains(node) {
            return Err(ShardChangeError::Duplicate(*node));
        }
    }
    Ok(())
}

#[cfg(test)]
#[path = "table_tests.rs"]
mod tests;
