//! Hierarchical collectives, for ranks on several nodes.
//!
//! The ranks of each node pass their data to the node's leader through shared memory. The leaders
//! run the collective among themselves with messages, each on behalf of its whole node. Every rank
//! then reads its part of the result from its leader.

use bytes::Bytes;

use super::CollectiveRoot::Rank;
use super::buffers::{copy, pack, unpack};
use super::local::{block_of, blocks_of, copy_block, wait_for_readers};
use super::tree::split_blocks;
use super::{
    CollectiveOperation, CollectivePeers, CollectivePlan, MAX_SMALL_BYTES, bundle, local_reduce,
    ring, selection, traffic, tree,
};
use crate::constants as c;
use crate::engine::MemorySpan;
use crate::engine::shared_memory::{
    CollectiveParticipant, ContributedBlock, Contribution, WaitCondition,
};
use crate::error::Result;
use crate::group_layout::GroupLayout;

/// The largest all-to-all block, in bytes, that goes through the leaders. Larger blocks are sent
/// directly, which takes more messages but fewer copies.
const MAX_BUNDLED_ALLTOALL_BLOCK: u64 = 4 << 10;

/// Whether to run a collective through the leaders. All ranks reach the same answer.
pub fn is_suitable(operation: &CollectiveOperation, layout: &GroupLayout) -> bool {
    match operation {
        CollectiveOperation::Alltoall { uniform_len, .. } => {
            uniform_len.is_some_and(|len| len <= MAX_BUNDLED_ALLTOALL_BLOCK)
        }
        CollectiveOperation::Neighbours { .. } | CollectiveOperation::Scan { .. } => false,
        CollectiveOperation::Reduce { combine, .. }
        | CollectiveOperation::Allreduce { combine, .. }
        | CollectiveOperation::ReduceScatter { combine, .. } => {
            combine.commutes() || layout.is_in_order()
        }
        _ => true,
    }
}

pub async fn run(
    plan: &CollectivePlan,
    layout: &GroupLayout,
    participant: &CollectiveParticipant<'_>,
) -> Result<()> {
    let root = match &plan.operation {
        CollectiveOperation::Bcast { root: Rank(root), .. }
        | CollectiveOperation::Gather { root: Rank(root), .. }
        | CollectiveOperation::Scatter { root: Rank(root), .. }
        | CollectiveOperation::Reduce { root: Rank(root), .. } => Some(*root),
        _ => None,
    };
    let leaders = layout.leaders(root);
    let leader = leaders[layout.local_node() as usize];
    let me = plan.comm.rank;
    traffic::with_leader(&plan.operation, me, leader, |from, to, bytes| {
        plan.record_traffic(from, to, bytes)
    });
    let root_node = root.map_or(0, |root| layout.position(root).0);
    let part = HierarchicalRun { plan, layout, participant, me, root_node };
    match CollectivePeers::leaders(plan, &leaders) {
        None => part.run_follower().await,
        Some(peers) => {
            let outcome = part.run_leader(&peers).await;
            if let Err(error) = &outcome {
                participant.shared().fail(error.class().unwrap_or(c::MPI_ERR_OTHER));
            }
            outcome
        }
    }
}

/// One rank's state in a hierarchical collective.
struct HierarchicalRun<'a> {
    plan: &'a CollectivePlan,
    layout: &'a GroupLayout,
    participant: &'a CollectiveParticipant<'a>,
    me: u32,
    root_node: u32,
}

impl HierarchicalRun<'_> {
    /// Runs the part of a rank that is not its node's leader.
    async fn run_follower(&self) -> Result<()> {
        let (participant, (_, local_index)) = (self.participant, self.layout.position(self.me));
        match &self.plan.operation {
            CollectiveOperation::Barrier => {
                participant.contribute(Contribution::default());
                participant.wait_for_result().await.map(drop)
            }
            CollectiveOperation::Bcast { buffer, .. } => {
                participant.contribute(Contribution::default());
                unpack_result(&*participant.wait_for_result().await?, local_index, Some(buffer))
            }
            CollectiveOperation::Gather { send: Some(send), .. } => {
                participant.contribute(Contribution::from_blocks(vec![block_of(send)?]));
                // The leader reads a large buffer in place, until it publishes the result.
                if send.bytes() > MAX_SMALL_BYTES {
                    participant.wait_for_result().await?;
                }
                Ok(())
            }
            CollectiveOperation::Scatter { receive, .. } => {
                let receive_buffer = receive.clone();
                participant.contribute(Contribution { receive_buffer, ..Contribution::default() });
                unpack_result(&*participant.wait_for_result().await?, local_index, receive.as_ref())
            }
            CollectiveOperation::Allgather { send, receive, uniform_len } => {
                self.contribute_own_block(send.as_ref(), receive)?;
                let result = participant.wait_for_result().await?;
                self.unpack_allgather(&result, receive, *uniform_len, send.is_none())
            }
            CollectiveOperation::Alltoall { send, receive, uniform_len } => {
                let blocks = blocks_of(send.as_ref().unwrap_or(receive))?;
                participant.contribute(Contribution::from_blocks(blocks));
                self.unpack_alltoall(&*participant.wait_for_result().await?, receive, *uniform_len)
            }
            CollectiveOperation::Reduce { send, combine, .. } => {
                local_reduce::reduce_for_leader(participant, false, send, combine).await.map(drop)
            }
            CollectiveOperation::Allreduce { send, receive, combine }
            | CollectiveOperation::ReduceScatter { send, receive, combine, .. } => {
                local_reduce::reduce_for_leader(participant, false, send, combine).await?;
                unpack_result(&*participant.wait_for_result().await?, local_index, Some(receive))
            }
            _ => Ok(()),
        }
    }

    /// Runs the part of a leader.
    async fn run_leader(&self, peers: &CollectivePeers) -> Result<()> {
        match &self.plan.operation {
            CollectiveOperation::Barrier => {
                self.participant.contribute(Contribution::default());
                self.participant.wait_until(WaitCondition::AllArrived).await?;
                tree::barrier(peers).await?;
                self.participant.publish_result(Contribution::default());
                Ok(())
            }
            CollectiveOperation::Bcast { root: Rank(root), buffer } => {
                self.bcast(peers, *root, buffer).await
            }
            CollectiveOperation::Gather { root: Rank(root), send, receive, uniform_len } => {
                self.gather(peers, *root, send.as_ref(), receive, *uniform_len).await
            }
            CollectiveOperation::Scatter { root: Rank(root), send, receive, uniform_len } => {
                match self.me == *root {
                    true => {
                        self.scatter_from_root(peers, send, receive.as_ref(), *uniform_len).await
                    }
                    false => self.receive_scatter(peers, receive.as_ref(), *uniform_len).await,
                }
            }
            CollectiveOperation::Allgather { send, receive, uniform_len } => {
                self.allgather(peers, send.as_ref(), receive, *uniform_len).await
            }
            CollectiveOperation::Alltoall { send, receive, uniform_len } => {
                self.alltoall(peers, send.as_ref().unwrap_or(receive), receive, *uniform_len).await
            }
            _ => self.reduce(peers).await,
        }
    }

    async fn reduce(&self, peers: &CollectivePeers) -> Result<()> {
        let participant = self.participant;
        match &self.plan.operation {
            CollectiveOperation::Reduce { send, receive, combine, .. } => {
                let sum = local_reduce::reduce_for_leader(participant, true, send, combine).await?;
                match (selection::reduce(peers, self.root_node, sum, combine).await?, receive) {
                    (Some(sum), Some(span)) => unpack(span, &sum),
                    _ => Ok(()),
                }
            }
            CollectiveOperation::Allreduce { send, receive, combine } => {
                let sum = local_reduce::reduce_for_leader(participant, true, send, combine).await?;
                let sum = selection::allreduce(peers, sum, combine).await?;
                participant.publish_result(Contribution::from_bytes([sum.clone()]));
                unpack(receive, &sum)
            }
            CollectiveOperation::ReduceScatter { send, receive, counts, combine } => {
                let sum = local_reduce::reduce_for_leader(participant, true, send, combine).await?;
                let len = |count: &u64| count.saturating_mul(combine.element_size());
                let lens: Vec<u64> = counts.iter().map(len).collect();
                // Reorder the blocks so that those of each node are contiguous.
                let by_node = self.layout.by_node(&split_blocks(&sum, &lens));
                let sum: Bytes = by_node.concat().concat().into();
                let lens = self.layout.by_node(&lens);
                let node_lens: Vec<u64> = lens.iter().map(|lens| lens.iter().sum()).collect();
                let part = ring::reduce_scatter(peers, &sum, &node_lens, combine).await?;
                let local_lens = &lens[self.layout.local_node() as usize];
                self.publish_blocks(split_blocks(&part, local_lens), Some(receive))
            }
            _ => Ok(()),
        }
    }

    async fn bcast(&self, peers: &CollectivePeers, root: u32, buffer: &MemorySpan) -> Result<()> {
        self.participant.contribute(Contribution::default());
        let publish = |bytes: &Bytes| {
            self.participant.publish_result(Contribution::from_bytes([bytes.clone()]))
        };
        if self.me == root {
            let bytes = pack(buffer)?;
            publish(&bytes);
            let len = bytes.len() as u64;
            return selection::bcast(peers, self.root_node, Some(bytes), len).await.map(drop);
        }
        let bytes = selection::bcast(peers, self.root_node, None, buffer.bytes()).await?;
        publish(&bytes);
        unpack(buffer, &bytes)
    }

    async fn gather(
        &self,
        peers: &CollectivePeers,
        root: u32,
        send: Option<&MemorySpan>,
        receive: &[MemorySpan],
        uniform_len: Option<u64>,
    ) -> Result<()> {
        let own = send.map(block_of).transpose()?;
        self.participant.contribute(Contribution::from_blocks(own.into_iter().collect()));
        self.participant.wait_until(WaitCondition::AllArrived).await?;
        let mut lens = self.bundle_lens(receive, uniform_len);
        // The root reads the blocks of its own node directly, so that node's bundle is empty.
        lens[self.root_node as usize] = 0;
        let own_bundle = match self.me == root {
            true => {
                let here = self.layout.ranks(self.layout.local_node());
                for (rank, contribution) in here.iter().zip(self.participant.contributions()) {
                    if let (Some(block), Some(into)) =
                        (contribution.block_for(0), receive.get(*rank as usize))
                    {
                        copy_block(block, into)?;
                    }
                }
                Bytes::new()
            }
            false => bundle::join(&self.local_blocks()?, uniform_len)?,
        };
        self.participant.publish_result(Contribution::default());
        let lens_known = uniform_len.is_some();
        let bundles =
            selection::gather(peers, self.root_node, own_bundle, &lens, lens_known).await?;
        for (node, bundle) in (0..).zip(bundles.unwrap_or_default()) {
            if node != self.root_node {
                self.unpack_bundle(node, &bundle, receive, uniform_len, None)?;
            }
        }
        Ok(())
    }

    /// The root's part of a scatter.
    async fn scatter_from_root(
        &self,
        peers: &CollectivePeers,
        send: &[MemorySpan],
        receive: Option<&MemorySpan>,
        uniform_len: Option<u64>,
    ) -> Result<()> {
        self.participant.contribute(Contribution::default());
        let by_node = self.layout.by_node(send);
        let here = by_node[self.root_node as usize].as_slice();
        self.participant.publish_result(Contribution::from_blocks(blocks_of(here)?));
        let mut bundles = Vec::with_capacity(by_node.len());
        for (node, spans) in (0..).zip(&by_node) {
            bundles.push(match node == self.root_node {
                true => Bytes::new(),
                false => {
                    bundle::join(&spans.iter().map(pack).collect::<Result<Vec<_>>>()?, uniform_len)?
                }
            });
        }
        let lens: Vec<u64> = bundles.iter().map(|bundle| bundle.len() as u64).collect();
        let lens_known = uniform_len.is_some();
        selection::scatter(peers, self.root_node, Some(bundles), &lens, lens_known).await?;
        if let (Some(receive), Some(own)) = (receive, send.get(self.me as usize)) {
            copy(own, receive)?;
        }
        wait_for_readers(self.participant, here).await
    }

    /// The part of a scatter for the leader of any other node.
    async fn receive_scatter(
        &self,
        peers: &CollectivePeers,
        receive: Option<&MemorySpan>,
        uniform_len: Option<u64>,
    ) -> Result<()> {
        let receive_buffer = receive.cloned();
        self.participant.contribute(Contribution { receive_buffer, ..Contribution::default() });
        let here = self.layout.local_node() as usize;
        let mut lens = self.bundle_lens(&[], uniform_len);
        lens[self.root_node as usize] = 0;
        if let (None, Some(len)) = (uniform_len, lens.get_mut(here)) {
            self.participant.wait_until(WaitCondition::AllArrived).await?;
            let contributions = self.participant.contributions();
            let capacities = contributions.iter().map(|contribution| {
                contribution.receive_buffer.as_ref().map_or(0, MemorySpan::bytes)
            });
            *len = bundle::len(capacities, None);
        }
        let lens_known = uniform_len.is_some();
        let bundle = selection::scatter(peers, self.root_node, None, &lens, lens_known).await?;
        let count = self.layout.ranks(self.layout.local_node()).len();
        self.publish_blocks(bundle::split(&bundle, count, uniform_len)?, receive)
    }

    async fn allgather(
        &self,
        peers: &CollectivePeers,
        send: Option<&MemorySpan>,
        receive: &[MemorySpan],
        uniform_len: Option<u64>,
    ) -> Result<()> {
        self.contribute_own_block(send, receive)?;
        self.participant.wait_until(WaitCondition::AllArrived).await?;
        let own_bundle = bundle::join(&self.local_blocks()?, uniform_len)?;
        let lens = self.bundle_lens(receive, uniform_len);
        let bundles = selection::allgather(peers, own_bundle, &lens).await?;
        let result = Contribution::from_bytes(bundles);
        let unpacked = self.unpack_allgather(&result, receive, uniform_len, send.is_none());
        self.participant.publish_result(result);
        unpacked
    }

    async fn alltoall(
        &self,
        peers: &CollectivePeers,
        send: &[MemorySpan],
        receive: &[MemorySpan],
        uniform_len: Option<u64>,
    ) -> Result<()> {
        self.participant.contribute(Contribution::from_blocks(blocks_of(send)?));
        self.participant.wait_until(WaitCondition::AllArrived).await?;
        let contributions = self.participant.contributions();
        let mut bundles = Vec::with_capacity(contributions.len());
        for ranks in self.layout.nodes() {
            let pairs = contributions
                .iter()
                .flat_map(|contribution| ranks.iter().map(move |to| contribution.block_for(*to)));
            let blocks: Result<Vec<_>> = pairs.map(|block| packed_bytes(block)).collect();
            bundles.push(bundle::join(&blocks?, uniform_len)?);
        }
        let lens: Vec<u64> = (self.layout.nodes().iter())
            .map(|ranks| vec![uniform_len.unwrap_or(0); ranks.len() * contributions.len()])
            .map(|lens| bundle::len(lens, uniform_len))
            .collect();
        let received = ring::alltoall(peers, bundles, &lens).await?;
        let result = Contribution::from_bytes(received);
        let unpacked = self.unpack_alltoall(&result, receive, uniform_len);
        self.participant.publish_result(result);
        unpacked
    }

    /// Publishes this rank's block of an allgather.
    fn contribute_own_block(
        &self,
        send: Option<&MemorySpan>,
        receive: &[MemorySpan],
    ) -> Result<()> {
        let own = send.or_else(|| receive.get(self.me as usize)).map(block_of).transpose()?;
        self.participant.contribute(Contribution::from_blocks(own.into_iter().collect()));
        Ok(())
    }

    /// Returns a copy of the block that each rank on this node has published.
    fn local_blocks(&self) -> Result<Vec<Bytes>> {
        let contributions = self.participant.contributions();
        contributions.iter().map(|contribution| packed_bytes(contribution.block_for(0))).collect()
    }

    /// Returns the size of each node's bundle.
    fn bundle_lens(&self, receive: &[MemorySpan], uniform_len: Option<u64>) -> Vec<u64> {
        let lens = |ranks: &Vec<u32>| {
            let of = |rank: &u32| receive.get(*rank as usize).map_or(0, MemorySpan::bytes);
            let lens = ranks.iter().map(|rank| uniform_len.unwrap_or_else(|| of(rank)));
            bundle::len(lens, uniform_len)
        };
        self.layout.nodes().iter().map(lens).collect()
    }

    /// Publishes one block for each rank on this node, and unpacks the leader's own.
    fn publish_blocks(&self, parts: Vec<Bytes>, into: Option<&MemorySpan>) -> Result<()> {
        let contribution = Contribution::from_bytes(parts);
        let unpacked = unpack_result(&contribution, self.layout.position(self.me).1, into);
        self.participant.publish_result(contribution);
        unpacked
    }

    /// Unpacks the result of an allgather: every block of every node's bundle.
    fn unpack_allgather(
        &self,
        result: &Contribution,
        receive: &[MemorySpan],
        uniform_len: Option<u64>,
        in_place: bool,
    ) -> Result<()> {
        let skip = in_place.then_some(self.me);
        for (node, block) in (0..).zip(&result.blocks) {
            self.unpack_bundle(node, &packed_bytes(Some(block))?, receive, uniform_len, skip)?;
        }
        Ok(())
    }

    fn unpack_bundle(
        &self,
        node: u32,
        bundle: &Bytes,
        receive: &[MemorySpan],
        uniform_len: Option<u64>,
        skip: Option<u32>,
    ) -> Result<()> {
        let ranks = self.layout.ranks(node);
        for (rank, block) in ranks.iter().zip(bundle::split(bundle, ranks.len(), uniform_len)?) {
            if let (Some(into), true) = (receive.get(*rank as usize), Some(*rank) != skip) {
                unpack(into, &block)?;
            }
        }
        Ok(())
    }

    /// Unpacks the result of an all-to-all: this rank's blocks in every node's bundle.
    fn unpack_alltoall(
        &self,
        result: &Contribution,
        receive: &[MemorySpan],
        uniform_len: Option<u64>,
    ) -> Result<()> {
        let (here, local_index) = self.layout.position(self.me);
        let local_count = self.layout.ranks(here).len();
        for (ranks, bundle_block) in self.layout.nodes().iter().zip(&result.blocks) {
            let packed = packed_bytes(Some(bundle_block))?;
            let blocks = bundle::split(&packed, ranks.len() * local_count, uniform_len)?;
            for (from, blocks) in ranks.iter().zip(blocks.chunks(local_count)) {
                if let (Some(into), Some(block)) =
                    (receive.get(*from as usize), blocks.get(local_index as usize))
                {
                    unpack(into, block)?;
                }
            }
        }
        Ok(())
    }
}

/// Returns the packed bytes of a block.
fn packed_bytes(block: Option<&ContributedBlock>) -> Result<Bytes> {
    match block {
        Some(ContributedBlock::Bytes(bytes)) => Ok(bytes.clone()),
        Some(ContributedBlock::Span(span)) => pack(span),
        None => Ok(Bytes::new()),
    }
}

/// Unpacks the block of the leader's result for the rank with this index on the node.
fn unpack_result(result: &Contribution, local_index: u32, into: Option<&MemorySpan>) -> Result<()> {
    match (result.block_for(local_index), into) {
        (Some(block), Some(into)) => copy_block(block, into),
        _ => Ok(()),
    }
}
