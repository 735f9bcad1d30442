//! Collective data access. The ranks first tell the first rank what they access, and it chooses
//! between direct access and collective buffering.

use bytes::Bytes;

use super::agreement::{agree, decode_words, encode_words};
use super::file::{FileAccess, MpiFile};
use super::mode::AccessDirection;
use super::plan::{AccessSummary, BufferingPlan};
use super::runs::AccessPacer;
use super::two_phase::TwoPhaseExchange;
use crate::coop::yield_now;
use crate::mpi::error::Result;
use crate::mpi::exchange::{self, ExchangeGroup};

/// One rank's part in a collective access. Creating it draws the tags of its messages, so it must
/// be created in the MPI call, even if it runs later.
pub struct CollectiveAccess {
    group: ExchangeGroup,
    tags: [i32; 2],
}

impl CollectiveAccess {
    pub fn new(file: &MpiFile) -> Self {
        let group = file.exchange();
        Self { group, tags: [file.comm.next_collective_tag(), file.comm.next_collective_tag()] }
    }

    /// Returns the number of buffer bytes transferred. If `access` is an error on any rank, the
    /// call fails on all.
    pub async fn run(&self, file: &MpiFile, access: Result<FileAccess>) -> Result<u64> {
        let permit = file.activity.buffering_permits.try_acquire().ok();
        let prepared = match access {
            Ok(access) => summarize(&access, permit.is_none()).await.map(|it| (access, it)),
            Err(error) => Err(error),
        };
        let contribution = match &prepared {
            Ok((_, summary)) => Ok(encode_words(&summary.to_words())),
            Err(error) => Err(exchange::class_of(error)),
        };
        let is_write = matches!(&prepared, Ok((it, _)) if it.direction == AccessDirection::Write);
        let hints = file.state.lock().hints.buffering(is_write);
        let decide = move |all: Vec<Bytes>| -> Result<Vec<Bytes>> {
            let summaries = all.iter().map(|it| decode_words(it).map(AccessSummary::from_words));
            let plan = BufferingPlan::choose(&summaries.collect::<Result<Vec<_>>>()?, hints);
            Ok(vec![plan.map_or_else(Bytes::new, |plan| encode_words(&plan.to_words())); all.len()])
        };
        let reply = self.group.gather_scatter(contribution, decide).await;
        let ((access, _), reply) = (prepared?, reply?);
        if reply.is_empty() {
            drop(permit);
            return file.access(&access).await;
        }
        let plan = BufferingPlan::from_words(decode_words(&reply)?, file.node_leaders.len());
        self.run_buffered(file, &access, plan.ok_or_else(exchange::mismatched_calls)?).await
    }

    /// A rank's data passes through the cache of another node here. The flushes and refreshes keep
    /// the access in order with the rank's earlier and later ones.
    async fn run_buffered(
        &self,
        file: &MpiFile,
        access: &FileAccess,
        plan: BufferingPlan,
    ) -> Result<u64> {
        let is_write = access.direction == AccessDirection::Write;
        if file.spans_nodes() {
            agree(&self.group, file.storage.flush().await).await?;
        }
        let needs_refresh = !is_write && (file.spans_nodes() || file.syncs_implicitly());
        let refreshed = if needs_refresh { file.storage.refresh().await } else { Ok(()) };
        let exchange = TwoPhaseExchange::new(file, access, plan, self.tags);
        let (transferred, outcome) = exchange.run().await;
        let stored = match is_write && file.spans_nodes() {
            true => file.storage.flush().await,
            false => file.end_access(access.direction, None).await,
        };
        agree(&self.group, refreshed.and(outcome).and(stored)).await?;
        if is_write && file.spans_nodes() {
            file.storage.refresh().await?;
        }
        Ok(transferred)
    }

    /// Advances the shared file pointer for all ranks at once, and returns the position of this
    /// rank's `etypes`, which follow those of the lower ranks.
    pub async fn reserve_in_order(&self, file: &MpiFile, etypes: Result<u64>) -> Result<u64> {
        let contribution = match &etypes {
            Ok(etypes) => Ok(encode_words(&[*etypes])),
            Err(error) => Err(exchange::class_of(error)),
        };
        let reply = if self.group.is_leader() {
            let replies = match self.group.gather(contribution).await {
                Ok(all) => assign_positions(file, all).await.map_err(|it| exchange::class_of(&it)),
                Err(class) => Err(class),
            };
            self.group.scatter(replies).await
        } else {
            self.group.contribute(contribution).await
        };
        let [position] = decode_words::<1>(&etypes.and(reply)?)?;
        Ok(position)
    }
}

async fn assign_positions(file: &MpiFile, all: Vec<Bytes>) -> Result<Vec<Bytes>> {
    let (mut before, mut total) = (Vec::with_capacity(all.len()), 0_u64);
    for contribution in all {
        let [etypes] = decode_words::<1>(&contribution)?;
        before.push(total);
        total = total.wrapping_add(etypes);
    }
    let first = file.shared.fetch_add(total.cast_signed()).await?.cast_unsigned();
    Ok(before.into_iter().map(|before| encode_words(&[first.wrapping_add(before)])).collect())
}

async fn summarize(access: &FileAccess, must_be_direct: bool) -> Result<AccessSummary> {
    let mut summary = AccessSummary { must_be_direct, ..AccessSummary::default() };
    let (mut runs, mut pacer) = (access.runs(), AccessPacer::default());
    while let Some(group) = runs.next_group()? {
        summary.add(&group);
        // Merged runs took time to compute too.
        if pacer.is_due(group.bytes() / 16) {
            yield_now().await;
        }
    }
    Ok(summary)
}
