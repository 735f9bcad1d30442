//! Collects the facts about every store. Except for objects, which did not exist before, it uses only
//! messages of protocol version 12, so it also covers the nodes that an upgrade has not reached yet.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use faasm_blobs::{BlobCensus, Blobs, CensusNodes};
use faasm_consensus::membership::voters::target_voter_count;
use faasm_consensus::{Consensus, MemberView};
use faasm_net::Net;
use faasm_objects::{ObjectCensus, Objects};
use faasm_types::id::{BlobHash, Incarnation, NodeId};
use faasm_util::plural::counted;
use futures_util::future::join_all;

use super::report::{StoreCensus, Survey};
use super::shards::{self, ShardInspector};
use super::store::Store;

/// The timeout of the read barrier, and then of the queries.
const STEP_TIMEOUT: Duration = Duration::from_secs(3);

/// The components that hold the stores.
pub struct RedundancySetup {
    pub me: NodeId,
    pub incarnation: Incarnation,
    pub data_dir: PathBuf,
    pub net: Net,
    pub consensus: Consensus,
    pub blobs: Blobs,
    pub objects: Objects,
    pub shards: ShardInspector,
}

/// Whose replicas a survey counts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SurveyScope {
    ThisNode,
    Cluster,
}

impl RedundancySetup {
    pub(super) async fn survey(&self, scope: SurveyScope) -> Survey {
        if !self.consensus.session_is_live() {
            return Survey::NoQuorum(self.me);
        }
        let Ok(index) = self.consensus.read_barrier(Instant::now() + STEP_TIMEOUT).await else {
            return Survey::NoQuorum(self.me);
        };
        let members = self.consensus.members();
        let select = |keep: &dyn Fn(&MemberView) -> bool| -> Vec<NodeId> {
            members.iter().filter(|member| keep(member)).map(|member| member.node).collect()
        };
        let down = select(&|member| !self.is_up(member));
        let nodes = CensusNodes {
            storing: select(&|member| !member.draining),
            live: select(&|member| member.session.is_some()),
            subjects: select(&|member| {
                !down.contains(&member.node)
                    && (scope == SurveyScope::Cluster || member.node == self.me)
            }),
        };
        if !nodes.subjects.contains(&self.me) {
            return Survey::NoQuorum(self.me);
        }
        let stores = join_all(Store::ALL.map(|store| self.census(store, &nodes, index))).await;
        // The counts are about a placement that a change of the members has made obsolete.
        let identity = |member: &MemberView| (member.node, member.session, member.draining);
        let mut stores: Box<[StoreCensus; Store::ALL.len()]> =
            stores.try_into().expect("there is one census for each store");
        if !self.consensus.members().iter().map(identity).eq(members.iter().map(identity)) {
            stores[Store::Raft as usize].changing = Some("the members are changing".to_owned());
        }
        Survey::Complete { down, stores }
    }

    /// A node that has crashed keeps its session for a few seconds, but not its connection.
    fn is_up(&self, member: &MemberView) -> bool {
        let running = match member.node == self.me {
            true => Some(self.incarnation),
            false => {
                let peers = self.net.peers().borrow().clone();
                peers.get(&member.node).and_then(|status| Some(status.up?.incarnation))
            }
        };
        running.is_some() && running == member.session
    }

    async fn census(&self, store: Store, nodes: &CensusNodes, index: u64) -> StoreCensus {
        match store {
            Store::Raft => self.raft_census(nodes, index).await,
            Store::Keys => self.key_census(nodes).await,
            Store::Shards => {
                let findings = (self.shards)(Instant::now() + STEP_TIMEOUT).await;
                shards::census(&self.consensus.shards(), nodes, self.me, &findings)
            }
            Store::Blobs => self.blob_census(nodes).await.unwrap_or_else(|error| StoreCensus {
                failure: Some(error.to_string()),
                ..StoreCensus::default()
            }),
            Store::Objects => self.object_census(nodes).await,
        }
    }

    /// Always covers the whole cluster: a node that restarts loses its objects, and other nodes may
    /// be the ones that receive them.
    async fn object_census(&self, nodes: &CensusNodes) -> StoreCensus {
        let members = self.consensus.members();
        let up = members.iter().filter(|it| self.is_up(it)).map(|member| member.node).collect();
        let ObjectCensus { lacking, rejected, unanswered } =
            self.objects.census(up, Instant::now() + STEP_TIMEOUT).await;
        let full = || format!("no node has capacity for {}", counted(rejected, "missing replica"));
        StoreCensus {
            lacking,
            changing: unanswered.first().map(|node| format!("{node} has not reported its objects")),
            failure: (rejected > 0).then(full),
            is_replicated: nodes.storing.len() > 1,
            ..StoreCensus::default()
        }
    }

    async fn raft_census(&self, nodes: &CensusNodes, index: u64) -> StoreCensus {
        let (status, deadline) = (self.consensus.status(), Instant::now() + STEP_TIMEOUT);
        let lag = |node: NodeId| async move {
            (!self.consensus.has_applied(node, index, deadline).await).then_some((node, 1))
        };
        let lagging = join_all(nodes.subjects.iter().copied().map(lag)).await;
        let is_final = !status.is_joint
            && status.voters.len() == target_voter_count(nodes.storing.len())
            && status.voters.iter().all(|voter| nodes.storing.contains(voter));
        // A change of the voters may have to wait for a member that is down.
        let can_change =
            !nodes.storing.is_empty() && nodes.storing.iter().all(|node| nodes.live.contains(node));
        StoreCensus {
            lacking: lagging.into_iter().flatten().collect(),
            changing: (can_change && !is_final).then(|| "the voters are changing".to_owned()),
            is_replicated: status.voters.len() > 2,
            ..StoreCensus::default()
        }
    }

    async fn key_census(&self, nodes: &CensusNodes) -> StoreCensus {
        let mut census = StoreCensus { is_replicated: nodes.live.len() > 1, ..Default::default() };
        let secrets = self.consensus.secrets();
        for &key in secrets.keys() {
            let has_key = |node: NodeId| self.consensus.has_key(node, key);
            let replies = join_all(nodes.subjects.iter().copied().map(has_key)).await;
            if !replies.contains(&Some(true)) {
                let everywhere = join_all(nodes.live.iter().copied().map(has_key)).await;
                if everywhere.iter().all(|reply| *reply == Some(false)) {
                    // A key that has been replaced stays registered, and was reported until then.
                    census.not_found += usize::from(secrets.current_key() == Some(key));
                    continue;
                }
            }
            for (node, _) in nodes.subjects.iter().zip(replies).filter(|it| it.1 != Some(true)) {
                *census.lacking.entry(*node).or_default() += 1;
            }
        }
        census
    }

    /// Compiled code is left out, because a node can compile the module again.
    async fn blob_census(&self, nodes: &CensusNodes) -> anyhow::Result<StoreCensus> {
        let (consensus, runtime) = (self.consensus.clone(), self.net.runtime());
        let needed = runtime.spawn_blocking(move || consensus.retained_blobs()).await?;
        let BlobCensus { lacking, not_in_bucket, searching, not_found } =
            self.blobs.census(needed, nodes, Instant::now() + STEP_TIMEOUT).await?;
        let migrating = || format!("the bucket lacks {}", counted(not_in_bucket, "blob"));
        let unlocated = || format!("the nodes are searching for {}", counted(searching, "blob"));
        Ok(StoreCensus {
            lacking,
            not_found: not_found.len(),
            affected: self.versions_that_need(&not_found),
            changing: (not_in_bucket > 0).then(migrating).or((searching > 0).then(unlocated)),
            failure: None,
            is_replicated: self.blobs.is_replicated(),
        })
    }

    fn versions_that_need(&self, blobs: &BTreeSet<BlobHash>) -> Vec<String> {
        let mut names = Vec::new();
        if blobs.is_empty() {
            return names;
        }
        for (function, versions) in self.consensus.all_function_versions() {
            let affected =
                versions.iter().filter(|entry| entry.blobs().any(|it| blobs.contains(&it.hash)));
            names.extend(affected.map(|entry| format!("{function} version {}", entry.version)));
        }
        names
    }
}
