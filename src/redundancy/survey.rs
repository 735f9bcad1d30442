//! Collects the facts about every store. Except for objects, which did not exist before, it uses only
//! messages of protocol version 12, so it also covers the nodes that an upgrade has not reached yet.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use faasm_blobs::{BlobCensus, Blobs, CensusNodes};
use faasm_consensus::membership::voters;
use faasm_consensus::{Consensus, MemberView};
use faasm_net::Net;
use faasm_objects::{ObjectCensus, Objects};
use faasm_types::id::{BlobHash, Incarnation, NodeId};
use faasm_util::plural::counted;
use faasm_wire::protocol::PROTOCOL_0_5;
use futures_util::future::join_all;

use super::report::{StoreCensus, Survey};
use super::shards::{self, ShardInspector};
use super::store::Store;
use super::tolerance::{ClusterLayout, ReplicaGroup, ReplicaSpread};

/// The timeout of the read barrier, and then of the queries.
const STEP_TIMEOUT: Duration = Duration::from_secs(3);

/// The components that hold the stores.
pub struct RedundancySetup {
    pub me: NodeId,
    pub incarnation: Incarnation,
    pub data_dir: PathBuf,
    /// The zone that this node was started with.
    pub zone: Option<String>,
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
        let members = self.surveyed_members();
        let placement = self.consensus.placement();
        let select = |keep: &dyn Fn(&MemberView) -> bool| -> Vec<NodeId> {
            members.iter().filter(|member| keep(member)).map(|member| member.node).collect()
        };
        let down = select(&|member| !self.is_up(member));
        let nodes = CensusNodes {
            storing: select(&MemberView::stores_data),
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
        if !self.surveyed_members().iter().map(identity).eq(members.iter().map(identity)) {
            stores[Store::Raft as usize].changing = Some("the members are changing".to_owned());
        }
        if placement != self.consensus.placement() {
            stores[Store::Raft as usize].changing = Some("the placement is changing".to_owned());
        }
        Survey::Complete { down, layout: self.layout(&members), stores }
    }

    /// Worker nodes come and go without any effect on the replicas.
    fn surveyed_members(&self) -> Vec<MemberView> {
        let mut members = self.consensus.members();
        members.retain(|member| !member.worker || member.node == self.me);
        members
    }

    fn layout(&self, members: &[MemberView]) -> ClusterLayout {
        let placement = self.consensus.placement();
        let needs_finalize = self.predates_placement();
        let mut layout = ClusterLayout { needs_finalize, ..ClusterLayout::default() };
        for member in members.iter().filter(|member| !member.worker) {
            match placement.zone(member.node) {
                Some(zone) => layout.zones.entry(zone.to_owned()).or_default().push(member.node),
                None if member.draining => {}
                None => layout.without_zone.push(member.node),
            }
        }
        layout
    }

    fn predates_placement(&self) -> bool {
        self.consensus.protocol_table().version().is_some_and(|version| version < PROTOCOL_0_5)
    }

    /// A subject whose next report may move replicas.
    fn awaited_report(&self, nodes: &CensusNodes) -> Option<NodeId> {
        let placement = self.consensus.placement();
        if self.predates_placement() {
            return None;
        }
        if self.zone.is_some() && self.zone.as_deref() != placement.zone(self.me) {
            return Some(self.me);
        }
        self.consensus.protocol_table().version()?;
        nodes.subjects.iter().copied().find(|node| placement.node(*node).is_none())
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
                let placement = self.consensus.placement();
                shards::census(&self.consensus.shards(), &placement, nodes, self.me, &findings)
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
        let changing =
            unanswered.first().map(|node| format!("{node} has not reported its objects"));
        let copying = (!lacking.is_empty()).then(|| "objects are being copied".to_owned());
        let doubt = changing.clone().or(copying);
        StoreCensus {
            spread: doubt.map_or_else(|| self.object_spread(nodes), ReplicaSpread::Unknown),
            lacking,
            changing,
            failure: (rejected > 0).then(full),
            is_replicated: nodes.storing.len() > 1,
            ..StoreCensus::default()
        }
    }

    /// Where objects are while none lacks a replica. The holders count a node that has crashed until
    /// its session ends.
    fn object_spread(&self, nodes: &CensusNodes) -> ReplicaSpread {
        let topology = self.consensus.topology();
        let eligible: Vec<_> = nodes.live.iter().filter(|it| nodes.storing.contains(it)).collect();
        let crashed = eligible.iter().filter(|node| !nodes.subjects.contains(node)).count();
        let zones: BTreeSet<_> = eligible.iter().map(|node| topology.domain(**node)).collect();
        ReplicaSpread::AtLeast {
            replicas: self.objects.replicas().min(eligible.len()).saturating_sub(crashed),
            spans_zones: zones.len() > 1 && crashed == 0,
        }
    }

    async fn raft_census(&self, nodes: &CensusNodes, index: u64) -> StoreCensus {
        let (status, deadline) = (self.consensus.status(), Instant::now() + STEP_TIMEOUT);
        let lag = |node: NodeId| async move {
            (!self.consensus.has_applied(node, index, deadline).await).then_some((node, 1))
        };
        let lagging = join_all(nodes.subjects.iter().copied().map(lag)).await;
        let topology = self.consensus.topology();
        let replicas = self.consensus.placement().replicas();
        let is_final = !status.is_joint
            && voters::are_settled(&status.voters, &nodes.storing, replicas, |it| {
                topology.domain(it)
            });
        // A change of the voters may have to wait for a member that is down.
        let can_change =
            !nodes.storing.is_empty() && nodes.storing.iter().all(|node| nodes.live.contains(node));
        let voter_change = || "the voters are changing".to_owned();
        let report = self.awaited_report(nodes).map(|node| format!("{node} is reporting its zone"));
        let spread = if status.is_joint {
            ReplicaSpread::Unknown(voter_change())
        } else {
            let mut holders = status.voters.clone();
            holders.retain(|voter| nodes.subjects.contains(voter));
            let needed = status.voters.len() / 2 + 1;
            ReplicaSpread::Groups(vec![ReplicaGroup { holders, needed, units: 1 }])
        };
        StoreCensus {
            lacking: lagging.into_iter().flatten().collect(),
            changing: (can_change && !is_final).then(voter_change).or(report),
            spread,
            is_replicated: status.voters.len() > 2,
            ..StoreCensus::default()
        }
    }

    async fn key_census(&self, nodes: &CensusNodes) -> StoreCensus {
        let mut census = StoreCensus { is_replicated: nodes.live.len() > 1, ..Default::default() };
        let secrets = self.consensus.secrets();
        let mut groups = Vec::new();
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
            let mut holders = Vec::new();
            for (node, reply) in nodes.subjects.iter().zip(replies) {
                if reply == Some(true) {
                    holders.push(*node);
                } else {
                    *census.lacking.entry(*node).or_default() += 1;
                }
            }
            groups.push(ReplicaGroup { holders, needed: 1, units: 1 });
        }
        StoreCensus { spread: ReplicaSpread::Groups(groups), ..census }
    }

    /// Compiled code is left out, because a node can compile the module again.
    async fn blob_census(&self, nodes: &CensusNodes) -> anyhow::Result<StoreCensus> {
        let (consensus, runtime) = (self.consensus.clone(), self.net.runtime());
        let needed = runtime.spawn_blocking(move || consensus.retained_blobs()).await?;
        let BlobCensus { lacking, not_in_bucket, searching, not_found, holders } =
            self.blobs.census(needed, nodes, Instant::now() + STEP_TIMEOUT).await?;
        let migrating = || format!("the bucket lacks {}", counted(not_in_bucket, "blob"));
        let unlocated = || format!("the nodes are searching for {}", counted(searching, "blob"));
        let group = |(holders, units)| ReplicaGroup { holders, needed: 1, units };
        let spread = if not_in_bucket > 0 {
            ReplicaSpread::Unknown(migrating())
        } else {
            ReplicaSpread::Groups(holders.into_iter().map(group).collect())
        };
        Ok(StoreCensus {
            spread,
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
