//! The replicated cluster version, and the versions that each member supports. It is pure and
//! deterministic.

use std::collections::BTreeMap;

use faasm_types::id::{Incarnation, NodeId};
use faasm_wire::consensus::RequestId;
use faasm_wire::protocol::{ProtocolCommand, ProtocolRange};
use serde::{Deserialize, Serialize};

use crate::membership::members::MemberTable;
use crate::rejection::InvalidMetadata;

/// Far longer than any release number. It bounds the replicated state.
const MAX_RELEASE_CHARS: usize = 64;

/// What a node announced when it last started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnnouncedBuild {
    pub incarnation: u64,
    pub range: ProtocolRange,
    pub release: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ProtocolTable {
    version: Option<u16>,
    nodes: BTreeMap<u64, AnnouncedBuild>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "cannot raise the cluster version to {version}: {}; upgrade and start every node, or remove it",
    .obstacles.join(", ")
)]
pub(crate) struct CannotRaiseVersion {
    version: u16,
    obstacles: Vec<String>,
}

impl ProtocolTable {
    /// The cluster version; `None` until the first announcement.
    pub fn version(&self) -> Option<u16> {
        self.version
    }

    pub fn build(&self, node: NodeId) -> Option<&AnnouncedBuild> {
        self.nodes.get(&node.0)
    }

    /// The newest version that any member supports.
    pub fn newest(&self, members: &MemberTable) -> Option<u16> {
        members.all().keys().filter_map(|node| Some(self.build(*node)?.range.max)).max()
    }

    /// Why `node` prevents raising the cluster version to `version`, if it does. `session` is the
    /// incarnation that holds its session. An earlier incarnation's announcement does not count,
    /// because the node may have returned to an older build.
    pub fn obstacle(
        &self,
        node: NodeId,
        session: Option<Incarnation>,
        version: u16,
    ) -> Option<String> {
        let Some(session) = session else { return Some(format!("{node} is down")) };
        match self.build(node).filter(|build| build.incarnation == session.0) {
            None => Some(format!("{node} is still starting")),
            Some(build) if build.range.check(version).is_err() => {
                Some(format!("{node} supports only {}", build.range))
            }
            Some(_) => None,
        }
    }

    /// Applies a command. Nothing changes if it is rejected.
    pub(crate) fn apply(
        &mut self,
        id: RequestId,
        command: ProtocolCommand,
        members: &MemberTable,
        session_of: impl Fn(NodeId) -> Option<Incarnation>,
    ) -> Result<(), CannotRaiseVersion> {
        match command {
            ProtocolCommand::Announce { range, release, initial } => {
                let release = release.chars().take(MAX_RELEASE_CHARS).collect();
                self.version.get_or_insert(initial);
                self.nodes.retain(|node, _| !members.was_removed(NodeId(*node)));
                let build = AnnouncedBuild { incarnation: id.incarnation.0, range, release };
                self.nodes.insert(id.node.0, build);
            }
            ProtocolCommand::Raise { version } if self.version >= Some(version) => {}
            ProtocolCommand::Raise { version } => {
                let obstacle = |node: &NodeId| self.obstacle(*node, session_of(*node), version);
                let obstacles: Vec<String> = members.all().keys().filter_map(obstacle).collect();
                if !obstacles.is_empty() {
                    return Err(CannotRaiseVersion { version, obstacles });
                }
                self.version = Some(version);
            }
        }
        Ok(())
    }

    /// The section of a snapshot; `None` if the table is empty.
    pub(crate) fn to_section(&self) -> Option<Vec<u8>> {
        self.version.map(|_| serde_json::to_vec(self).expect("the table has no invalid JSON keys"))
    }

    pub(crate) fn from_section(bytes: &[u8]) -> Result<Self, InvalidMetadata> {
        serde_json::from_slice(bytes)
            .map_err(|error| InvalidMetadata::Section("protocol table", error))
    }
}

#[cfg(test)]
mod tests {
    use faasm_wire::consensus::members::{ClusterMember, MemberCommand};

    use super::*;

    /// Two members, with the incarnations that hold their sessions.
    struct Cluster {
        table: ProtocolTable,
        members: MemberTable,
        sessions: BTreeMap<NodeId, Incarnation>,
    }

    impl Cluster {
        fn at_version_12() -> Self {
            let member = |id| ClusterMember {
                node: NodeId(id),
                quic: String::new(),
                http: String::new(),
                keys: Vec::new(),
                draining: false,
            };
            let (mut table, members) = (MemberTable::default(), vec![member(1), member(2)]);
            table.apply(MemberCommand::Bootstrap { members, ca: None, admin: None, now_ms: 0 });
            let mut cluster =
                Self { table: ProtocolTable::default(), members: table, sessions: BTreeMap::new() };
            cluster.restart(1, 12);
            cluster.restart(2, 12);
            cluster
        }

        fn apply(&mut self, node: u64, command: ProtocolCommand) -> Result<(), CannotRaiseVersion> {
            let node = NodeId(node);
            let id = RequestId { node, incarnation: self.sessions[&node], number: 1 };
            self.table.apply(id, command, &self.members, |node| self.sessions.get(&node).copied())
        }

        fn open_session(&mut self, node: u64) {
            self.sessions.entry(NodeId(node)).or_insert(Incarnation(0)).0 += 1;
        }

        fn restart(&mut self, node: u64, max: u16) {
            self.open_session(node);
            let (range, release) = (ProtocolRange { min: 12, max }, "1.0".to_owned());
            self.apply(node, ProtocolCommand::Announce { range, release, initial: max }).unwrap();
        }

        fn raise(&mut self, version: u16) -> Result<(), CannotRaiseVersion> {
            self.apply(1, ProtocolCommand::Raise { version })
        }
    }

    #[test]
    fn the_version_rises_only_on_request_and_when_every_member_supports_it() {
        let mut cluster = Cluster::at_version_12();
        cluster.restart(1, 13);
        assert!(cluster.raise(13).unwrap_err().to_string().contains("13: n2 supports only 12;"));
        cluster.restart(2, 13);
        assert_eq!(cluster.table.version(), Some(12));
        assert_eq!((cluster.raise(13), cluster.raise(12)), (Ok(()), Ok(())));
        assert_eq!(cluster.table.version(), Some(13));
        let section = cluster.table.to_section().unwrap();
        assert_eq!(ProtocolTable::from_section(&section).unwrap(), cluster.table);
    }

    #[test]
    fn a_member_that_may_have_been_downgraded_blocks_the_raise() {
        let mut cluster = Cluster::at_version_12();
        cluster.restart(1, 13);
        cluster.restart(2, 13);
        cluster.open_session(2);
        assert!(cluster.raise(13).unwrap_err().to_string().contains("n2 is still starting"));
        cluster.sessions.remove(&NodeId(2));
        assert!(cluster.raise(13).unwrap_err().to_string().contains("n2 is down"));
        assert_eq!(cluster.table.version(), Some(12));
    }
}
