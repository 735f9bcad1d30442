//! Derives this node's set of peers from the membership.
//!
//! A node that was offline has a stale membership. Until it has caught up and opened its session,
//! it connects to every node that it knows of and that was not removed. The latest membership is
//! cached on disk, because the originally configured nodes may be gone by the next start.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use faasm_config::{ClusterConfig, HostPort, NodeAddress};
use faasm_consensus::Consensus;
use faasm_consensus::membership::identity::read_identity;
use faasm_consensus::membership::members::{MemberTable, configured_members};
use faasm_net::{Net, PeerSpec};
use faasm_types::id::NodeId;
use faasm_wire::consensus::members::{ClusterMember, KeyHash};
use serde::{Deserialize, Serialize};

use super::draining::DrainMode;

const MEMBERS_FILE: &str = "members.json";
const FORMAT_VERSION: u32 = 1;
const MAX_FILE_BYTES: u64 = 1 << 20;
/// How often to check the session, which shows whether the membership is current.
const SESSION_POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct CachedMember {
    id: u64,
    quic: String,
    /// Releases up to 0.4 do not write this.
    #[serde(default)]
    http: String,
    keys: Vec<[u8; 32]>,
}

#[derive(Serialize, Deserialize)]
struct MembersFile {
    format: u32,
    members: Vec<CachedMember>,
}

/// The initial peers: the configured nodes, overridden and extended by the cached membership.
pub(super) fn initial_peers(me: NodeId, dir: &Path, cluster: &ClusterConfig) -> Vec<PeerSpec> {
    let known = read(&dir.join(MEMBERS_FILE)).unwrap_or_default();
    let configured = configured_members(cluster);
    let all = configured.iter().filter_map(spec).chain(known.iter().filter_map(cached_spec));
    let all: BTreeMap<NodeId, PeerSpec> = all.map(|peer| (peer.node, peer)).collect();
    all.into_values().filter(|peer| peer.node != me).collect()
}

/// The cluster as the node in `dir` last knew it, and that node's id. Returns `None` if the node has
/// not cached its membership. The cluster's name is not known.
pub fn known_cluster(dir: &Path) -> Option<(ClusterConfig, NodeId)> {
    let (me, cluster) = read_identity(dir).ok()??;
    let address = |known: CachedMember| {
        let quic = known.quic.parse().ok()?;
        Some(NodeAddress { id: known.id, quic, http: known.http.parse().ok()?, zone: None })
    };
    let config = ClusterConfig {
        name: String::new(),
        id: Some(cluster.to_string()),
        admin_token_hash: None,
        founders: Vec::new(),
        nodes: read(&dir.join(MEMBERS_FILE))?.into_iter().map(address).collect::<Option<_>>()?,
    };
    Some((config, me))
}

/// Further addresses at which peers may be found: those in the configuration that the cache
/// overrides, and this node's previous one, which a peer may have taken.
pub(super) fn seeds(me: NodeId, dir: &Path, cluster: &ClusterConfig) -> Vec<HostPort> {
    let known = read(&dir.join(MEMBERS_FILE)).unwrap_or_default();
    let seed = |cached: PeerSpec| {
        let configured = &cluster.node(cached.node)?.quic;
        let has_moved = *configured != cached.addr;
        has_moved.then(|| if cached.node == me { cached.addr } else { configured.clone() })
    };
    known.iter().filter_map(cached_spec).filter_map(seed).collect()
}

/// Applies membership changes to the peer set and the drain state, until consensus stops.
pub(super) async fn track_membership(
    me: NodeId,
    dir: PathBuf,
    net: Net,
    consensus: Consensus,
    mut drain_mode: DrainMode,
    mut peers: Vec<PeerSpec>,
) {
    let mut changes = consensus.watch_membership();
    let mut ticks = tokio::time::interval(SESSION_POLL_INTERVAL);
    let mut seen = None;
    loop {
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            _ = ticks.tick() => {}
        }
        let now = (changes.borrow_and_update().clone(), consensus.session_is_live());
        if seen.as_ref() == Some(&now) {
            continue;
        }
        let (membership, current) = &now;
        if !membership.is_bootstrapped() {
            continue;
        }
        peers = merge(me, membership, &peers, *current);
        net.set_peers(peers.clone());
        let members = membership.clone();
        net.set_former_members(move |node| members.was_removed(node));
        drain_mode.set(membership.is_leaving(me));
        if *current {
            let members: Vec<CachedMember> = membership.all().values().map(to_cached).collect();
            let path = dir.join(MEMBERS_FILE);
            let written = net.runtime().spawn_blocking(move || write(&path, members)).await;
            if let Ok(Err(error)) = written {
                tracing::warn!(%error, "failed to save the member list");
            }
        }
        seen = Some(now);
    }
}

/// Returns the members and, while the membership may be stale, the previous peers that were not
/// removed.
fn merge(me: NodeId, members: &MemberTable, previous: &[PeerSpec], current: bool) -> Vec<PeerSpec> {
    let is_retained = |peer: &&PeerSpec| !current && !members.was_removed(peer.node);
    let previous = previous.iter().filter(is_retained).cloned();
    let all = previous.chain(members.all().values().filter_map(spec));
    let all: BTreeMap<NodeId, PeerSpec> = all.map(|peer| (peer.node, peer)).collect();
    all.into_values().filter(|peer| peer.node != me).collect()
}

fn spec(member: &ClusterMember) -> Option<PeerSpec> {
    let addr = member.quic.parse().ok()?;
    Some(PeerSpec { node: member.node, addr, keys: member.keys.clone() })
}

fn cached_spec(known: &CachedMember) -> Option<PeerSpec> {
    let addr = known.quic.parse().ok()?;
    let keys = known.keys.iter().map(|key| KeyHash(*key)).collect();
    (known.id > 0).then_some(PeerSpec { node: NodeId(known.id), addr, keys })
}

fn to_cached(member: &ClusterMember) -> CachedMember {
    let keys = member.keys.iter().map(|key| key.0).collect();
    CachedMember { id: member.node.0, quic: member.quic.clone(), http: member.http.clone(), keys }
}

/// Returns `None` if the file is missing or invalid, since it is only a cache.
fn read(path: &Path) -> Option<Vec<CachedMember>> {
    if std::fs::metadata(path).ok()?.len() > MAX_FILE_BYTES {
        return None;
    }
    let file: MembersFile = serde_json::from_slice(&std::fs::read(path).ok()?).ok()?;
    (file.format == FORMAT_VERSION).then_some(file.members)
}

fn write(path: &Path, members: Vec<CachedMember>) -> std::io::Result<()> {
    let bytes = serde_json::to_vec(&MembersFile { format: FORMAT_VERSION, members })?;
    let fresh = path.with_extension("new");
    std::fs::write(&fresh, bytes)?;
    std::fs::rename(&fresh, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(id: u64, port: u16) -> PeerSpec {
        PeerSpec::new(NodeId(id), ([10, 0, 0, 1], port).into())
    }

    fn ids(peers: &[PeerSpec]) -> Vec<u64> {
        peers.iter().map(|peer| peer.node.0).collect()
    }

    fn cluster() -> ClusterConfig {
        toml::from_str(include_str!("../../cluster/local.toml")).unwrap()
    }

    #[test]
    fn cached_members_override_the_configuration() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(ids(&initial_peers(NodeId(1), dir.path(), &cluster())), [2, 3]);
        let moved = CachedMember {
            id: 3,
            quic: "10.0.0.9:1".into(),
            http: String::new(),
            keys: vec![[7; 32]],
        };
        let new =
            CachedMember { id: 4, quic: "10.0.0.4:1".into(), http: String::new(), keys: vec![] };
        write(&dir.path().join(MEMBERS_FILE), vec![moved, new]).unwrap();
        let peers = initial_peers(NodeId(1), dir.path(), &cluster());
        assert_eq!(ids(&peers), [2, 3, 4]);
        assert_eq!(peers[1].addr, "10.0.0.9:1".parse::<HostPort>().unwrap());
        assert_eq!(peers[1].keys, [KeyHash([7; 32])]);
        assert_eq!(seeds(NodeId(1), dir.path(), &cluster()), [cluster().nodes[2].quic.clone()]);
        assert_eq!(seeds(NodeId(3), dir.path(), &cluster()), [peers[1].addr.clone()]);
        std::fs::write(dir.path().join(MEMBERS_FILE), "{").unwrap();
        assert_eq!(ids(&initial_peers(NodeId(1), dir.path(), &cluster())), [2, 3]);
    }

    #[test]
    fn a_stale_membership_keeps_previous_peers() {
        let members = MemberTable::default();
        let previous = [peer(2, 1), peer(5, 1)];
        assert_eq!(ids(&merge(NodeId(1), &members, &previous, false)), [2, 5]);
        assert!(merge(NodeId(1), &members, &previous, true).is_empty());
    }
}
