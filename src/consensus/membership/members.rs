//! The replicated table of cluster members. It is pure and deterministic.

use std::collections::{BTreeMap, BTreeSet};

use faasm_config::{ClusterConfig, NodeAddress};
use faasm_types::id::NodeId;
use faasm_wire::consensus::CommandResponse;
use faasm_wire::consensus::members::{
    ClusterCa, ClusterMember, JoinToken, KeyHash, MemberCommand, TokenHash,
};
use rkyv::{Archive, Deserialize, Serialize};

use crate::rejection::InvalidMetadata;

/// Maximum number of nodes in a cluster. It also bounds the per-node replicated state: sessions and
/// recent proposal responses.
pub const MAX_NODES: usize = 256;
/// Maximum number of outstanding join tokens.
pub const MAX_JOIN_TOKENS: usize = 1000;
/// Maximum length of a node's address, in bytes.
pub const MAX_ADDRESS_BYTES: usize = 256;
/// A node has at most two keys: the current one and, during a rotation, its replacement.
const MAX_KEYS: usize = 2;

/// The members of the cluster, its certificate authority and its join tokens.
#[derive(Archive, Serialize, Deserialize, Debug, Clone, PartialEq, Eq, Default)]
pub struct MemberTable {
    /// The members at bootstrap; empty before it.
    initial_members: Vec<NodeId>,
    members: BTreeMap<NodeId, ClusterMember>,
    /// The highest node id ever assigned. Any id up to it that is not a member has been removed.
    highest_id: u64,
    join_tokens: Vec<JoinToken>,
    ca: Option<ClusterCa>,
    /// The members that hold no replica and no vote. A snapshot has them in a section of their own.
    #[rkyv(with = rkyv::with::Skip)]
    workers: BTreeSet<NodeId>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SessionDenied {
    #[error(
        "node {0} is not a member of the cluster (it was removed or never joined); start it with \
         an empty data directory and `--join`"
    )]
    NotMember(NodeId),
    #[error("node {0} presented a key that is not registered for it")]
    UnknownKey(NodeId),
}

impl MemberTable {
    /// Whether the cluster has been bootstrapped. Until then, the settings define the members.
    pub fn is_bootstrapped(&self) -> bool {
        !self.initial_members.is_empty()
    }

    pub fn initial_members(&self) -> &[NodeId] {
        &self.initial_members
    }

    pub fn all(&self) -> &BTreeMap<NodeId, ClusterMember> {
        &self.members
    }

    pub fn get(&self, node: NodeId) -> Option<&ClusterMember> {
        self.members.get(&node)
    }

    pub fn is_worker(&self, node: NodeId) -> bool {
        self.workers.contains(&node)
    }

    pub fn workers(&self) -> &BTreeSet<NodeId> {
        &self.workers
    }

    /// The members that are not worker nodes.
    pub fn storage_nodes(&self) -> impl Iterator<Item = &ClusterMember> {
        self.members.values().filter(|member| !self.is_worker(member.node))
    }

    /// The section of a snapshot; `None` without worker nodes.
    pub(crate) fn workers_section(&self) -> Option<Vec<u8>> {
        let ids: Vec<u64> = self.workers.iter().map(|node| node.0).collect();
        (!ids.is_empty()).then(|| serde_json::to_vec(&ids).expect("numbers are valid JSON"))
    }

    pub(crate) fn restore_workers(&mut self, section: &[u8]) -> Result<(), InvalidMetadata> {
        let ids: Vec<u64> = serde_json::from_slice(section)
            .map_err(|error| InvalidMetadata::Section("list of worker nodes", error))?;
        self.workers = ids.into_iter().map(NodeId).collect();
        Ok(())
    }

    pub fn was_removed(&self, node: NodeId) -> bool {
        self.is_bootstrapped() && node.0 <= self.highest_id && !self.members.contains_key(&node)
    }

    /// Whether a node must not accept new work. A removed node keeps running for a moment.
    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.was_removed(node) || self.get(node).is_some_and(|member| member.draining)
    }

    /// The certificate authority, if the cluster has its key.
    pub fn ca(&self) -> Option<&ClusterCa> {
        self.ca.as_ref()
    }

    /// The join tokens that have uses left, which may include expired ones.
    pub fn join_tokens(&self) -> &[JoinToken] {
        &self.join_tokens
    }

    /// Checks that a node may open a session with this key, and returns whether the table changed.
    /// The first key that an initial member presents is trusted and recorded.
    pub(crate) fn authorize_session(
        &mut self,
        node: NodeId,
        key: Option<KeyHash>,
    ) -> Result<bool, SessionDenied> {
        if !self.is_bootstrapped() {
            return Ok(false);
        }
        let Some(member) = self.members.get_mut(&node) else {
            return Err(SessionDenied::NotMember(node));
        };
        match key {
            Some(key) if member.keys.is_empty() => {
                member.keys.push(key);
                Ok(true)
            }
            Some(key) if !member.keys.contains(&key) => Err(SessionDenied::UnknownKey(node)),
            _ => Ok(false),
        }
    }

    /// Applies a command. Unless the response is [`CommandResponse::Done`] or
    /// [`CommandResponse::Joined`], nothing changes except that expired join tokens may be dropped.
    pub fn apply(&mut self, command: MemberCommand) -> CommandResponse {
        match command {
            MemberCommand::Bootstrap { members, ca, .. } => self.bootstrap(members, ca),
            MemberCommand::PutJoinToken(token) => self.put_join_token(token),
            MemberCommand::RemoveJoinToken(name) => {
                let before = self.join_tokens.len();
                self.join_tokens.retain(|token| token.hash.short_id() != name);
                done_if(self.join_tokens.len() < before)
            }
            MemberCommand::Join { token, key, quic, http, replaces, now_ms } => {
                self.join(token, new_member(key, quic, http), replaces, now_ms)
            }
            MemberCommand::JoinWorker { token, key, quic, http, replaces, now_ms } => {
                self.join_worker(token, new_member(key, quic, http), replaces, now_ms)
            }
            MemberCommand::ExpireWorker { node } if self.is_worker(node) => self.remove(node),
            MemberCommand::ExpireWorker { .. } => CommandResponse::NotFound,
            MemberCommand::SetDraining { node, draining } => match self.members.get_mut(&node) {
                Some(member) => {
                    member.draining = draining;
                    CommandResponse::Done
                }
                None => CommandResponse::NotFound,
            },
            MemberCommand::Remove { node } => self.remove(node),
            MemberCommand::AddKey { node, key } => self.add_key(node, key),
            MemberCommand::RetainKey { node, key } => match self.members.get_mut(&node) {
                Some(member) if member.keys.contains(&key) => {
                    member.keys = vec![key];
                    CommandResponse::Done
                }
                Some(_) => {
                    CommandResponse::Rejected(format!("the key is not registered for node {node}"))
                }
                None => CommandResponse::NotFound,
            },
            MemberCommand::SetCa(ca) => self.set_ca(ca),
            MemberCommand::SetAddress { node, quic, http } => self.set_address(node, quic, http),
        }
    }

    /// Unlike a joining node, a node that has moved may take an address that is still recorded for
    /// another one. Otherwise two nodes could not swap their addresses.
    fn set_address(&mut self, node: NodeId, quic: String, http: String) -> CommandResponse {
        if quic.len() > MAX_ADDRESS_BYTES || http.len() > MAX_ADDRESS_BYTES {
            let reason = format!("a node address must be at most {MAX_ADDRESS_BYTES} bytes long");
            return CommandResponse::Rejected(reason);
        }
        let Some(member) = self.members.get_mut(&node) else { return CommandResponse::NotFound };
        (member.quic, member.http) = (quic, http);
        CommandResponse::Done
    }

    fn bootstrap(&mut self, members: Vec<ClusterMember>, ca: Option<ClusterCa>) -> CommandResponse {
        if self.is_bootstrapped() {
            return CommandResponse::Rejected("the cluster has already been bootstrapped".into());
        }
        if members.is_empty() || members.len() > MAX_NODES {
            let reason = format!("a cluster must have 1 to {MAX_NODES} nodes");
            return CommandResponse::Rejected(reason);
        }
        self.initial_members = members.iter().map(|member| member.node).collect();
        self.highest_id = self.initial_members.iter().map(|node| node.0).max().unwrap_or(0);
        self.members = members.into_iter().map(|member| (member.node, member)).collect();
        self.ca = ca;
        CommandResponse::Done
    }

    fn put_join_token(&mut self, token: JoinToken) -> CommandResponse {
        if token.uses == 0 {
            return CommandResponse::Rejected("a join token must allow at least one use".into());
        }
        if self.join_tokens.len() >= MAX_JOIN_TOKENS {
            return CommandResponse::Rejected(format!(
                "the limit of {MAX_JOIN_TOKENS} join tokens has been reached; revoke some first"
            ));
        }
        self.join_tokens.retain(|old| old.hash != token.hash);
        self.join_tokens.push(token);
        CommandResponse::Done
    }

    fn join(
        &mut self,
        token: TokenHash,
        mut joiner: ClusterMember,
        replaces: Option<NodeId>,
        now_ms: u64,
    ) -> CommandResponse {
        // A node that lost the response retries, possibly with a token that it has used up.
        let known =
            |member: &&ClusterMember| member.keys.iter().any(|key| joiner.keys.contains(key));
        if let Some(member) = self.members.values().find(known) {
            return CommandResponse::Joined(member.node);
        }
        self.join_tokens.retain(|token| token.expires_ms > now_ms);
        let Some(index) = self.join_tokens.iter().position(|known| known.hash == token) else {
            let reason = "the join token is unknown, expired, used up, or older than the current \
                       certificate authority; ask an admin to create one with `faasm nodes token`";
            return CommandResponse::Rejected(reason.into());
        };
        if joiner.quic.len() > MAX_ADDRESS_BYTES || joiner.http.len() > MAX_ADDRESS_BYTES {
            let reason = format!("a node address must be at most {MAX_ADDRESS_BYTES} bytes long");
            return CommandResponse::Rejected(reason);
        }
        let conflicts = |member: &&ClusterMember| {
            Some(member.node) != replaces
                && (member.quic == joiner.quic || member.http == joiner.http)
        };
        if let Some(other) = self.members.values().find(conflicts) {
            let (node, quic, http) = (other.node, &other.quic, &other.http);
            return CommandResponse::Rejected(format!(
                "node {node} already uses that address (QUIC {quic}, HTTP {http}); remove \
                 {node} first, or replace it with `--replace {node}`"
            ));
        }
        if replaces.is_some_and(|node| !self.members.contains_key(&node)) {
            return CommandResponse::NotFound;
        }
        if self.members.len() >= MAX_NODES && replaces.is_none() {
            let reason = format!("the cluster has reached its limit of {MAX_NODES} nodes");
            return CommandResponse::Rejected(reason);
        }
        if let Some(node) = replaces {
            self.members.remove(&node);
            self.workers.remove(&node);
        }
        self.highest_id += 1;
        joiner.node = NodeId(self.highest_id);
        self.members.insert(joiner.node, joiner);
        self.join_tokens[index].uses -= 1;
        self.join_tokens.retain(|token| token.uses > 0);
        CommandResponse::Joined(NodeId(self.highest_id))
    }

    fn join_worker(
        &mut self,
        token: TokenHash,
        joiner: ClusterMember,
        replaces: Option<NodeId>,
        now_ms: u64,
    ) -> CommandResponse {
        if let Some(node) = replaces.filter(|it| self.get(*it).is_some() && !self.is_worker(*it)) {
            return CommandResponse::Rejected(format!(
                "a worker node cannot replace storage node {node}"
            ));
        }
        // The leader may have removed that node meanwhile.
        let replaces = replaces.filter(|node| self.is_worker(*node));
        let highest_before = self.highest_id;
        match self.join(token, joiner, replaces, now_ms) {
            CommandResponse::Joined(node) if node.0 > highest_before || self.is_worker(node) => {
                self.workers.insert(node);
                CommandResponse::Joined(node)
            }
            CommandResponse::Joined(node) => {
                CommandResponse::Rejected(format!("the key belongs to storage node {node}"))
            }
            rejection => rejection,
        }
    }

    fn remove(&mut self, node: NodeId) -> CommandResponse {
        if !self.members.contains_key(&node) {
            return CommandResponse::NotFound;
        }
        if self.members.len() == 1 {
            let reason = format!("cannot remove node {node}: it is the only node in the cluster");
            return CommandResponse::Rejected(reason);
        }
        if self.storage_nodes().all(|member| member.node == node) {
            let reason = format!("cannot remove node {node}: all other nodes are worker nodes");
            return CommandResponse::Rejected(reason);
        }
        self.members.remove(&node);
        self.workers.remove(&node);
        CommandResponse::Done
    }

    fn add_key(&mut self, node: NodeId, key: KeyHash) -> CommandResponse {
        let conflicts = |member: &ClusterMember| member.node != node && member.keys.contains(&key);
        if self.members.values().any(conflicts) {
            let reason = "the key is already registered for another node";
            return CommandResponse::Rejected(reason.into());
        }
        let Some(member) = self.members.get_mut(&node) else { return CommandResponse::NotFound };
        member.keys.retain(|known| *known != key);
        if member.keys.len() >= MAX_KEYS {
            member.keys.pop();
        }
        member.keys.push(key);
        CommandResponse::Done
    }

    fn set_ca(&mut self, ca: ClusterCa) -> CommandResponse {
        let current = self.ca.as_ref().map_or(0, |old| old.generation);
        let completes_rotation = self.ca.as_ref().is_some_and(|old| {
            old.generation == ca.generation && old.cert_pem == ca.cert_pem && ca.previous.is_none()
        });
        if !completes_rotation && ca.generation != current + 1 {
            let reason = format!(
                "the certificate authority was changed concurrently; its generation is now {current}"
            );
            return CommandResponse::Rejected(reason);
        }
        self.ca = Some(ca);
        CommandResponse::Done
    }
}

/// The members that the settings define.
pub fn configured_members(cluster: &ClusterConfig) -> Vec<ClusterMember> {
    let member = |node: &NodeAddress| ClusterMember {
        node: NodeId(node.id),
        quic: node.quic.to_string(),
        http: node.http.to_string(),
        keys: Vec::new(),
        draining: false,
    };
    cluster.nodes.iter().map(member).collect()
}

/// The table assigns its id.
fn new_member(key: KeyHash, quic: String, http: String) -> ClusterMember {
    ClusterMember { node: NodeId(0), quic, http, keys: vec![key], draining: false }
}

fn done_if(found: bool) -> CommandResponse {
    if found { CommandResponse::Done } else { CommandResponse::NotFound }
}

#[cfg(test)]
#[path = "members_tests.rs"]
mod tests;
