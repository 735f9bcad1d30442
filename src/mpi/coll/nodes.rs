//! Hierarchical collectives, for ranks on several nodes.
//!
//! The ranks of each node pass their data to the node's leader through shared memory. The leaders
//! run the collective among themselves with messages, each on behalf of its whole node. Every rank
//! then reads its part of the result from its leader.

use bytes::Bytes;

use super::buffers::{copy, pack, unpack};
use super::layout::GroupLayout;
use super::local::{piece, pieces, readers, take_piece};
use super::meeting::{Attendance, ContributedPiece, Contribution, MeetingNeed};
use super::tree::cut;
use super::{
    CollectivePeers, CollectivePlan, CollectiveRoot, CollectiveWork, SMALL, bundle, choice,
    reducing, ring, traffic, tree,
};
use crate::mpi::constants as c;
use crate::mpi::engine::MemorySpan;
use crate::mpi::error::Result;

/// The largest all-to-all block, in bytes, that goes through the leaders. Larger blocks are sent
/// directly, which takes more messages but fewer copies.
const EXCHANGED: u64 = 4 << 10;

/// Whether to run a collective through the leaders. All ranks reach the same answer.
pub fn pays(work: &CollectiveWork, layout: &GroupLayout) -> bool {
    match work {
        CollectiveWork::Alltoall { equal, .. } => equal.is_some_and(|len| len <= EXCHANGED),
        CollectiveWork::Neighbours { .. } | CollectiveWork::Scan { .. } => false,
        CollectiveWork::Reduce { combine, .. }
        | CollectiveWork::Allreduce { combine, .. }
        | CollectiveWork::ReduceScatter { combine, .. } => {
            combine.commutes() || layout.is_in_order()
        }
        _ => true,
    }
}

pub async fn run(plan: &CollectivePlan, layout: &GroupLayout, room: &Attendance<'_>) -> Result<()> {
    let root = match &plan.work {
        CollectiveWork::Bcast { root: CollectiveRoot::At(root), .. }
        | CollectiveWork::Gather { root: CollectiveRoot::At(root), .. }
        | CollectiveWork::Scatter { root: CollectiveRoot::At(root), .. }
        | CollectiveWork::Reduce { root: CollectiveRoot::At(root), .. } => Some(*root),
        _ => None,
    };
    let leaders = layout.leaders(root);
    let leader = leaders[layout.here() as usize];
    let me = plan.comm.rank;
    traffic::with_leader(&plan.work, me, leader, |from, to, bytes| plan.moved(from, to, bytes));
    let root_node = root.map_or(0, |root| layout.place(root).0);
    let site = RankSite { plan, layout, room, me, root_node };
    match CollectivePeers::leaders(plan, &leaders) {
        None => site.follow().await,
        Some(peers) => {
            let came = site.lead(&peers).await;
            if let Err(error) = &came {
                room.meeting().fail(error.class().unwrap_or(c::MPI_ERR_OTHER));
            }
            came
        }
    }
}

/// One rank's state in a hierarchical collective.
struct RankSite<'a> {
    plan: &'a CollectivePlan,
    layout: &'a GroupLayout,
    room: &'a Attendance<'a>,
    me: u32,
    root_node: u32,
}

impl RankSite<'_> {
    /// Runs the part of a rank that is not its node's leader.
    async fn follow(&self) -> Result<()> {
        let (room, (_, at)) = (self.room, self.layout.place(self.me));
        match &self.plan.work {
            CollectiveWork::Barrier => {
                room.give(Contribution::default());
                room.hear().await.map(drop)
            }
            CollectiveWork::Bcast { buffer, .. } => {
                room.give(Contribution::default());
                told(&*room.hear().await?, at, Some(buffer))
            }
            CollectiveWork::Gather { send: Some(send), .. } => {
                room.give(Contribution::of(vec![piece(send)?]));
                // The leader reads a large buffer in place, until it publishes the result.
                if send.bytes() <= SMALL { Ok(()) } else { room.hear().await.map(drop) }
            }
            CollectiveWork::Scatter { receive, .. } => {
                room.give(Contribution { into: receive.clone(), ..Contribution::default() });
                told(&*room.hear().await?, at, receive.as_ref())
            }
            CollectiveWork::Allgather { send, receive, equal } => {
                self.give_own(send.as_ref(), receive)?;
                self.all_blocks(&*room.hear().await?, receive, *equal, send.is_none())
            }
            CollectiveWork::Alltoall { send, receive, equal } => {
                room.give(Contribution::of(pieces(send.as_ref().unwrap_or(receive))?));
                self.own_blocks(&*room.hear().await?, receive, *equal)
            }
            CollectiveWork::Reduce { send, combine, .. } => {
                reducing::for_leader(room, false, send, combine).await.map(drop)
            }
            CollectiveWork::Allreduce { send, receive, combine }
            | CollectiveWork::ReduceScatter { send, receive, combine, .. } => {
                reducing::for_leader(room, false, send, combine).await?;
                told(&*room.hear().await?, at, Some(receive))
            }
            _ => Ok(()),
        }
    }

    /// Runs the part of a leader.
    async fn lead(&self, peers: &CollectivePeers) -> Result<()> {
        match &self.plan.work {
            CollectiveWork::Barrier => {
                self.room.give(Contribution::default());
                self.room.until(MeetingNeed::AllArrived).await?;
                tree::barrier(peers).await?;
                self.room.tell(Contribution::default());
                Ok(())
            }
            CollectiveWork::Bcast { root: CollectiveRoot::At(root), buffer } => {
                self.bcast(peers, *root, buffer).await
            }
            CollectiveWork::Gather { root: CollectiveRoot::At(root), send, receive, equal } => {
                self.gather(peers, *root, send.as_ref(), receive, *equal).await
            }
            CollectiveWork::Scatter { root: CollectiveRoot::At(root), send, receive, equal } => {
                match self.me == *root {
                    true => self.scatter(peers, send, receive.as_ref(), *equal).await,
                    false => self.scattered(peers, receive.as_ref(), *equal).await,
                }
            }
            CollectiveWork::Allgather { send, receive, equal } => {
                self.allgather(peers, send.as_ref(), receive, *equal).await
            }
            CollectiveWork::Alltoall { send, receive, equal } => {
                self.alltoall(peers, send.as_ref().unwrap_or(receive), receive, *equal).await
            }
            _ => self.combine(peers).await,
        }
    }

    async fn combine(&self, peers: &CollectivePeers) -> Result<()> {
        let room = self.room;
        match &self.plan.work {
            CollectiveWork::Reduce { send, receive, combine, .. } => {
                let sum = reducing::for_leader(room, true, send, combine).await?;
                match (choice::reduce(peers, self.root_node, sum, combine).await?, receive) {
                    (Some(sum), Some(span)) => unpack(span, &sum),
                    _ => Ok(()),
                }
            }
            CollectiveWork::Allreduce { send, receive, combine } => {
                let sum = reducing::for_leader(room, true, send, combine).await?;
                let sum = choice::allreduce(peers, sum, combine).await?;
                room.tell(Contribution::of(vec![ContributedPiece::Bytes(sum.clone())]));
                unpack(receive, &sum)
            }
            CollectiveWork::ReduceScatter { send, receive, counts, combine } => {
                let sum = reducing::for_leader(room, true, send, combine).await?;
                let len = |count: &u64| count.saturating_mul(combine.element());
                let lens: Vec<u64> = counts.iter().map(len).collect();
                // Reorder the blocks so that those of each node are contiguous.
                let by_node = self.layout.by_node(&cut(&sum, &lens));
                let sum: Bytes = by_node.concat().concat().into();
                let lens = self.layout.by_node(&lens);
                let of_nodes: Vec<u64> = lens.iter().map(|lens| lens.iter().sum()).collect();
                let part = ring::reduce_scatter(peers, &sum, &of_nodes, combine).await?;
                self.tell_each(cut(&part, &lens[self.layout.here() as usize]), Some(receive))
            }
            _ => Ok(()),
        }
    }

    async fn bcast(&self, peers: &CollectivePeers, root: u32, buffer: &MemorySpan) -> Result<()> {
        self.room.give(Contribution::default());
        let tell = |bytes: &Bytes| {
            self.room.tell(Contribution::of(vec![ContributedPiece::Bytes(bytes.clone())]))
        };
        if self.me == root {
            let bytes = pack(buffer)?;
            tell(&bytes);
            let len = bytes.len() as u64;
            return choice::bcast(peers, self.root_node, Some(bytes), len).await.map(drop);
        }
        let bytes = choice::bcast(peers, self.root_node, None, buffer.bytes()).await?;
        tell(&bytes);
        unpack(buffer, &bytes)
    }

    async fn gather(
        &self,
        peers: &CollectivePeers,
        root: u32,
        send: Option<&MemorySpan>,
        receive: &[MemorySpan],
        equal: Option<u64>,
    ) -> Result<()> {
        let own = send.map(piece).transpose()?;
        self.room.give(Contribution::of(own.into_iter().collect()));
        self.room.until(MeetingNeed::AllArrived).await?;
        let mut lens = self.bundles(receive, equal);
        // The root reads the blocks of its own node directly, so that node's bundle is empty.
        lens[self.root_node as usize] = 0;
        let mine = match self.me == root {
            true => {
                let here = self.layout.ranks(self.layout.here());
                for (rank, gift) in here.iter().zip(self.room.gifts()) {
                    if let (Some(block), Some(into)) = (gift.piece(0), receive.get(*rank as usize))
                    {
                        take_piece(block, into)?;
                    }
                }
                Bytes::new()
            }
            false => bundle::join(&self.given()?, equal)?,
        };
        self.room.tell(Contribution::default());
        let known = equal.is_some();
        let bundles = choice::gather(peers, self.root_node, mine, &lens, known).await?;
        for (node, bundle) in (0..).zip(bundles.unwrap_or_default()) {
            if node != self.root_node {
                self.unpack_bundle(node, &bundle, receive, equal, None)?;
            }
        }
        Ok(())
    }

    /// The root's part of a scatter.
    async fn scatter(
        &self,
        peers: &CollectivePeers,
        send: &[MemorySpan],
        receive: Option<&MemorySpan>,
        equal: Option<u64>,
    ) -> Result<()> {
        self.room.give(Contribution::default());
        let by_node = self.layout.by_node(send);
        let here = by_node[self.root_node as usize].as_slice();
        self.room.tell(Contribution::of(pieces(here)?));
        let mut bundles = Vec::with_capacity(by_node.len());
        for (node, spans) in (0..).zip(&by_node) {
            bundles.push(match node == self.root_node {
                true => Bytes::new(),
                false => bundle::join(&spans.iter().map(pack).collect::<Result<Vec<_>>>()?, equal)?,
            });
        }
        let lens: Vec<u64> = bundles.iter().map(|bundle| bundle.len() as u64).collect();
        let known = equal.is_some();
        choice::scatter(peers, self.root_node, Some(bundles), &lens, known).await?;
        if let (Some(receive), Some(own)) = (receive, send.get(self.me as usize)) {
            copy(own, receive)?;
        }
        readers(self.room, here).await
    }

    /// The part of a scatter for the leader of any other node.
    async fn scattered(
        &self,
        peers: &CollectivePeers,
        receive: Option<&MemorySpan>,
        equal: Option<u64>,
    ) -> Result<()> {
        self.room.give(Contribution { into: receive.cloned(), ..Contribution::default() });
        let here = self.layout.here() as usize;
        let mut lens = self.bundles(&[], equal);
        lens[self.root_node as usize] = 0;
        if let (None, Some(len)) = (equal, lens.get_mut(here)) {
            self.room.until(MeetingNeed::AllArrived).await?;
            let gifts = self.room.gifts();
            let most = gifts.iter().map(|gift| gift.into.as_ref().map_or(0, MemorySpan::bytes));
            *len = bundle::len(most, None);
        }
        let known = equal.is_some();
        let bundle = choice::scatter(peers, self.root_node, None, &lens, known).await?;
        let count = self.layout.ranks(self.layout.here()).len();
        self.tell_each(bundle::split(&bundle, count, equal)?, receive)
    }

    async fn allgather(
        &self,
        peers: &CollectivePeers,
        send: Option<&MemorySpan>,
        receive: &[MemorySpan],
        equal: Option<u64>,
    ) -> Result<()> {
        self.give_own(send, receive)?;
        self.room.until(MeetingNeed::AllArrived).await?;
        let mine = bundle::join(&self.given()?, equal)?;
        let bundles = choice::allgather(peers, mine, &self.bundles(receive, equal)).await?;
        let told = Contribution::of(bundles.into_iter().map(ContributedPiece::Bytes).collect());
        let taken = self.all_blocks(&told, receive, equal, send.is_none());
        self.room.tell(told);
        taken
    }

    async fn alltoall(
        &self,
        peers: &CollectivePeers,
        send: &[MemorySpan],
        receive: &[MemorySpan],
        equal: Option<u64>,
    ) -> Result<()> {
        self.room.give(Contribution::of(pieces(send)?));
        self.room.until(MeetingNeed::AllArrived).await?;
        let gifts = self.room.gifts();
        let mut bundles = Vec::with_capacity(gifts.len());
        for ranks in self.layout.nodes() {
            let pairs = gifts.iter().flat_map(|gift| ranks.iter().map(move |to| gift.piece(*to)));
            let blocks: Result<Vec<_>> = pairs.map(|piece| bytes_of(piece)).collect();
            bundles.push(bundle::join(&blocks?, equal)?);
        }
        let lens: Vec<u64> = (self.layout.nodes().iter())
            .map(|ranks| vec![equal.unwrap_or(0); ranks.len() * gifts.len()])
            .map(|lens| bundle::len(lens, equal))
            .collect();
        let came = ring::alltoall(peers, bundles, &lens).await?;
        let told = Contribution::of(came.into_iter().map(ContributedPiece::Bytes).collect());
        let taken = self.own_blocks(&told, receive, equal);
        self.room.tell(told);
        taken
    }

    /// Publishes this rank's block of an allgather.
    fn give_own(&self, send: Option<&MemorySpan>, receive: &[MemorySpan]) -> Result<()> {
        let own = send.or_else(|| receive.get(self.me as usize)).map(piece).transpose()?;
        self.room.give(Contribution::of(own.into_iter().collect()));
        Ok(())
    }

    /// Returns a copy of the block that each rank on this node has published.
    fn given(&self) -> Result<Vec<Bytes>> {
        self.room.gifts().iter().map(|gift| bytes_of(gift.piece(0))).collect()
    }

    /// Returns the size of each node's bundle.
    fn bundles(&self, receive: &[MemorySpan], equal: Option<u64>) -> Vec<u64> {
        let lens = |ranks: &Vec<u32>| {
            let of = |rank: &u32| receive.get(*rank as usize).map_or(0, MemorySpan::bytes);
            bundle::len(ranks.iter().map(|rank| equal.unwrap_or_else(|| of(rank))), equal)
        };
        self.layout.nodes().iter().map(lens).collect()
    }

    /// Publishes one block for each rank on this node, and unpacks the leader's own.
    fn tell_each(&self, parts: Vec<Bytes>, into: Option<&MemorySpan>) -> Result<()> {
        let gift = Contribution::of(parts.into_iter().map(ContributedPiece::Bytes).collect());
        let taken = told(&gift, self.layout.place(self.me).1, into);
        self.room.tell(gift);
        taken
    }

    /// Unpacks the result of an allgather: every block of every node's bundle.
    fn all_blocks(
        &self,
        told: &Contribution,
        receive: &[MemorySpan],
        equal: Option<u64>,
        in_place: bool,
    ) -> Result<()> {
        let skip = in_place.then_some(self.me);
        for (node, piece) in (0..).zip(&told.pieces) {
            self.unpack_bundle(node, &bytes_of(Some(piece))?, receive, equal, skip)?;
        }
        Ok(())
    }

    fn unpack_bundle(
        &self,
        node: u32,
        bundle: &Bytes,
        receive: &[MemorySpan],
        equal: Option<u64>,
        skip: Option<u32>,
    ) -> Result<()> {
        let ranks = self.layout.ranks(node);
        for (rank, block) in ranks.iter().zip(bundle::split(bundle, ranks.len(), equal)?) {
            if let (Some(into), true) = (receive.get(*rank as usize), Some(*rank) != skip) {
                unpack(into, &block)?;
            }
        }
        Ok(())
    }

    /// Unpacks the result of an all-to-all: this rank's blocks in every node's bundle.
    fn own_blocks(
        &self,
        told: &Contribution,
        receive: &[MemorySpan],
        equal: Option<u64>,
    ) -> Result<()> {
        let (here, at) = self.layout.place(self.me);
        let near = self.layout.ranks(here).len();
        for (ranks, piece) in self.layout.nodes().iter().zip(&told.pieces) {
            let blocks = bundle::split(&bytes_of(Some(piece))?, ranks.len() * near, equal)?;
            for (from, blocks) in ranks.iter().zip(blocks.chunks(near)) {
                if let (Some(into), Some(block)) =
                    (receive.get(*from as usize), blocks.get(at as usize))
                {
                    unpack(into, block)?;
                }
            }
        }
        Ok(())
    }
}

/// Returns the packed bytes of a block.
fn bytes_of(piece: Option<&ContributedPiece>) -> Result<Bytes> {
    match piece {
        Some(ContributedPiece::Bytes(bytes)) => Ok(bytes.clone()),
        Some(ContributedPiece::Span(span)) => pack(span),
        None => Ok(Bytes::new()),
    }
}

/// Unpacks the block of the leader's result for the rank with this index on the node.
fn told(told: &Contribution, at: u32, into: Option<&MemorySpan>) -> Result<()> {
    match (told.piece(at), into) {
        (Some(piece), Some(into)) => take_piece(piece, into),
        _ => Ok(()),
    }
}
