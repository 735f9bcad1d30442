//! Keeps the cluster file of a node up to date when it or its peers change addresses.

use std::path::Path;
use std::time::Duration;

use faasm_config::{ClusterConfig, NodeAddress};
use faasm_handles::NodeHandles;
use faasm_types::id::NodeId;

use super::directory::NodeDirectory;
use super::error::SetupError;
use super::listen::{ListenAddresses, NodeBindings};

/// How often to check for a session, and to retry a failed write.
const SESSION_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// A node's cluster and addresses.
pub struct Membership {
    pub cluster: ClusterConfig,
    pub node: NodeId,
    pub bindings: NodeBindings,
}

impl Membership {
    /// For a node that listens on the addresses in its cluster file.
    pub fn direct(cluster: ClusterConfig, node: NodeId) -> Result<Self, SetupError> {
        let address = cluster.node(node).ok_or(SetupError::NotListed(node))?;
        Ok(Self { bindings: NodeBindings::direct(address), cluster, node })
    }

    /// Applies the address options of a restart, and returns whether anything changed. Fails if the
    /// new addresses cannot be bound.
    pub fn apply(&mut self, options: &ListenAddresses) -> Result<bool, SetupError> {
        let bindings = options.apply(Some(&self.bindings))?;
        if bindings == self.bindings {
            return Ok(false);
        }
        let old = self.bindings.advertised(self.node);
        self.bindings = bindings.try_bind()?;
        let new = self.bindings.advertised(self.node);
        if new != old {
            relocate(&mut self.cluster, &old, &new);
        }
        Ok(true)
    }

    /// Saves the addresses of a node that has bootstrapped or joined.
    pub fn save(&self, node_dir: &NodeDirectory) -> Result<(), SetupError> {
        node_dir.save_listen(&self.bindings)?;
        node_dir.save(&own_address_first(self.cluster.clone(), self.node), self.node)
    }
}

/// Moves one node. Addresses must stay unique, so a node that was listed at a new address gets the
/// old one until its real address is known.
fn relocate(cluster: &mut ClusterConfig, old: &NodeAddress, new: &NodeAddress) {
    for node in &mut cluster.nodes {
        if node.id == new.id {
            *node = NodeAddress { zone: node.zone.take(), ..new.clone() };
            continue;
        }
        if node.http == new.http {
            node.http.clone_from(&old.http);
        }
        if node.quic == new.quic {
            node.quic.clone_from(&old.quic);
        }
    }
}

/// Clients try the nodes in order, and only a node's own address is certain to be current.
fn own_address_first(mut cluster: ClusterConfig, me: NodeId) -> ClusterConfig {
    // Without this list, the order of the nodes would define the founders.
    cluster.founders = cluster.founders().iter().map(|node| node.0).collect();
    cluster.nodes.sort_by_key(|node| node.id != me.0);
    cluster
}

/// Updates the addresses of the other nodes in the cluster file whenever they move, so that
/// commands with `--data-dir` can still fail over to them. Never completes.
pub async fn track_peers(dir: &Path, mut saved: ClusterConfig, handles: &NodeHandles) {
    let (me, consensus) = (handles.node, &handles.consensus);
    let runtime = handles.net.runtime();
    let mut changes = consensus.watch_membership();
    let mut ticks = tokio::time::interval(SESSION_POLL_INTERVAL);
    loop {
        tokio::select! {
            Ok(()) = changes.changed() => {}
            _ = ticks.tick() => {}
        }
        // A node without a session may be replaying old addresses.
        if !consensus.session_is_live() {
            continue;
        }
        let (members, mut cluster) = (changes.borrow_and_update().clone(), saved.clone());
        for node in cluster.nodes.iter_mut().filter(|node| node.id != me.0) {
            if let Some(member) = members.get(NodeId(node.id))
                && let (Ok(quic), Ok(http)) = (member.quic.parse(), member.http.parse())
            {
                (node.quic, node.http) = (quic, http);
            }
        }
        // Two nodes share an address until both halves of a swap are recorded.
        if cluster == saved || cluster.validate().is_err() {
            continue;
        }
        let (node_dir, file) = (NodeDirectory::new(dir), own_address_first(cluster.clone(), me));
        let written = runtime.spawn_blocking(move || node_dir.save(&file, me)).await;
        match written.unwrap_or_else(|error| Err(SetupError::File(dir.to_owned(), error.into()))) {
            Ok(()) => saved = cluster,
            Err(error) => tracing::warn!(%error, "failed to save the addresses of other nodes"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn taking_the_address_of_another_node_leaves_a_valid_file_with_the_same_voters() {
        let before: ClusterConfig =
            toml::from_str(include_str!("../../../cluster/local.toml")).unwrap();
        let (mut cluster, new) = (before.clone(), NodeAddress { id: 3, ..before.nodes[0].clone() });
        relocate(&mut cluster, &before.nodes[2], &new);
        let cluster = own_address_first(cluster, NodeId(3));
        assert_eq!(cluster.validate(), Ok(()));
        assert_eq!(cluster.nodes[0], new);
        assert_eq!(cluster.voters(), before.voters());
    }
}
