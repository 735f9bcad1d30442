//! Describes the state of the nodes when a run fails.

use faasm_types::id::NodeId;

use super::world::{ConsensusSimWorld, SimRaftNode};

impl ConsensusSimWorld {
    pub fn describe(&self) -> String {
        let line = |(id, node): (&NodeId, &SimRaftNode)| {
            let (starts, last) = (node.starts, node.last_index);
            let out = node
                .fatal_error
                .as_ref()
                .map(|out| format!(", stopped: {out}"))
                .unwrap_or_default();
            let wiped = if node.wiped { ", disk replaced" } else { "" };
            let core = node.core.as_ref().map_or_else(
                || "not running".to_owned(),
                |core| {
                    let members = core.machine().members().all().values();
                    let drain = members.filter(|member| member.draining).map(|member| member.node);
                    let drain: Vec<NodeId> = drain.collect();
                    let sessions: Vec<NodeId> =
                        core.machine().sessions().map(|session| session.id.node).collect();
                    format!("{:?}, sessions {sessions:?}, draining {drain:?}", core.status())
                },
            );
            format!("\n  {id}: start {starts}, {last} entries{wiped}{out}, {core}")
        };
        let nodes: String = self.nodes.iter().map(line).collect();
        format!("\n  at {} µs, removed: {:?}{nodes}", self.now, self.removed)
    }
}
