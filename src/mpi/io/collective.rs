//! Collective data access. The ranks first tell the first rank what they access, and it chooses
//! between direct access and collective buffering.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use faasm_types::id::NodeId;
use faasm_util::coop::yield_now;

use super::agreement::{agree, decode_words, encode_words};
use super::conflicts::WriteNotice;
use super::file::{FileAccess, MpiFile};
use super::mode::AccessDirection;
use super::plan::{AccessSummary, BufferingPlan};
use super::runs::AccessPacer;
use super::two_phase::TwoPhaseExchange;
use crate::error::Result;
use crate::exchange::{self, ExchangeGroup};

/// One rank's part in a collective access. Creating it draws the tags of its messages, so it must
/// be created in the MPI call, even if it runs later.
pub struct CollectiveAccess {
    group: ExchangeGroup,
    tags: [i32; 2],
    /// [`WriteNotice::has_deferred`], or `None` on all ranks if the access has no write notices.
    has_deferred: Option<bool>,
}

/// The first rank's reply.
struct AccessDecision {
    /// `None` for direct access.
    plan: Option<BufferingPlan>,
    /// Whether any rank has entered the call with unflushed writes.
    has_deferred: bool,
    /// Whether all nodes must flush before a direct write.
    needs_flush: bool,
}

impl CollectiveAccess {
    pub fn new(file: &MpiFile, has_deferred: Option<bool>) -> Self {
        let group = file.exchange();
        let tags = [(); 2].map(|()| file.comm.next_collective_tag(&file.endpoint));
        Self { group, tags, has_deferred }
    }

    /// Returns the number of buffer bytes transferred. If `access` is an error on any rank, the
    /// call fails on all.
    pub async fn run(&self, file: &MpiFile, access: Result<FileAccess>) -> Result<u64> {
        let permit = file.activity.buffering_permits.try_acquire().ok();
        let mut notices = Vec::new();
        let decided = self.decide(file, access, permit.is_none(), &mut notices).await;
        if self.has_deferred.is_some() && !matches!(&decided, Ok((_, it)) if !it.has_deferred) {
            file.activity.deferrals.fetch_add(1, Ordering::Release);
        }
        let (access, decision) = decided?;
        if let Some(plan) = decision.plan {
            return self.run_buffered(file, &access, plan).await;
        }
        drop(permit);
        if self.has_deferred.is_none() {
            return file.access(&access).await;
        }
        if decision.needs_flush {
            agree(&self.group, file.flush().await).await?;
            file.state.lock().unflushed.clear();
        }
        file.state.lock().unflushed.record(&notices);
        if access.len > 0 {
            file.check_other_nodes()?;
        }
        let transferred = file.transfer(&access).await;
        if file.syncs_implicitly() {
            file.state.lock().has_recent_writes = true;
            file.activity.deferrable_writes.fetch_add(1, Ordering::Release);
        }
        transferred.and_then(|bytes| file.storage.check_writeback().map(|()| bytes))
    }

    /// Describes the access to the first rank, and returns its decision. That rank collects the
    /// notices of all in `notices`.
    async fn decide(
        &self,
        file: &MpiFile,
        access: Result<FileAccess>,
        must_be_direct: bool,
        notices: &mut Vec<(NodeId, WriteNotice)>,
    ) -> Result<(FileAccess, AccessDecision)> {
        let prepared = match access {
            Ok(access) => self.describe(file, &access, must_be_direct).await.map(|it| (access, it)),
            Err(error) => Err(error),
        };
        let contribution = prepared.as_ref().map(|it| it.1.clone()).map_err(exchange::class_of);
        let is_write = matches!(&prepared, Ok((it, _)) if it.direction == AccessDirection::Write);
        let hints = file.state.lock().hints.buffering(is_write);
        let has_notices = self.has_deferred.is_some();
        let decide = move |all: Vec<Bytes>| -> Result<Vec<Bytes>> {
            let mut summaries = Vec::with_capacity(all.len());
            for (rank, description) in (0..).zip(&all) {
                let (summary, notice) = split_words(description)?;
                summaries.push(AccessSummary::from_words(summary));
                if has_notices {
                    let node = file.node_of(rank).ok_or_else(exchange::mismatched_calls)?;
                    notices.push((node, WriteNotice::decode(notice)?));
                }
            }
            let mut words = Vec::new();
            if has_notices {
                words.push(notices.iter().any(|(_, notice)| notice.has_deferred).into());
                words.push(file.state.lock().unflushed.needs_flush(notices).into());
            }
            if let Some(plan) = BufferingPlan::choose(&summaries, hints) {
                words.extend(plan.to_words());
            }
            Ok(vec![encode_words(&words); all.len()])
        };
        let reply = self.group.gather_scatter(contribution, decide).await;
        let ((access, _), reply) = (prepared?, reply?);
        let (flags, plan) = if has_notices { split_words(&reply)? } else { ([0; 2], &reply[..]) };
        let [has_deferred, needs_flush] = flags.map(|flag| flag != 0);
        let plan = (!plan.is_empty()).then(|| {
            BufferingPlan::from_words(decode_words(plan)?, file.node_leaders.len())
                .ok_or_else(exchange::mismatched_calls)
        });
        Ok((access, AccessDecision { plan: plan.transpose()?, has_deferred, needs_flush }))
    }

    /// Returns the summary of an access, followed by its write notice if it has one.
    async fn describe(
        &self,
        file: &MpiFile,
        access: &FileAccess,
        must_be_direct: bool,
    ) -> Result<Bytes> {
        let mut summary = AccessSummary { must_be_direct, ..AccessSummary::default() };
        let mut notice = self.has_deferred.map(|has_deferred| WriteNotice {
            has_deferred,
            is_dirty: file.storage.is_dirty(),
            ranges: Vec::new(),
        });
        let lists_ranges = file.spans_nodes() && file.syncs_implicitly();
        let (mut runs, mut pacer) = (access.runs(), AccessPacer::default());
        while let Some(group) = runs.next_group()? {
            summary.add(&group);
            if let Some(notice) = notice.as_mut().filter(|_| lists_ranges) {
                notice.add(&group);
            }
            // Merged runs took time to compute too.
            if pacer.is_due(group.bytes() / 16) {
                yield_now().await;
            }
        }
        let notice = notice.map_or_else(Bytes::new, |notice| notice.encode());
        Ok([encode_words(&summary.to_words()), notice].concat().into())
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
            agree(&self.group, file.flush().await).await?;
        }
        let checked = file.check_other_nodes();
        let needs_refresh = !is_write && (file.spans_nodes() || file.syncs_implicitly());
        let refreshed = if needs_refresh { file.storage.refresh().await } else { Ok(()) };
        let exchange = TwoPhaseExchange::new(file, access, plan, self.tags);
        let (transferred, outcome) = exchange.run().await;
        let stored = match is_write && file.spans_nodes() {
            true => file.flush().await,
            false => file.end_access(access.direction, None).await,
        };
        agree(&self.group, checked.and(refreshed).and(outcome).and(stored)).await?;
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

/// Returns the first words of a message, and the rest.
fn split_words<const N: usize>(bytes: &[u8]) -> Result<([u64; N], &[u8])> {
    let (words, rest) = bytes.split_at(bytes.len().min(size_of::<[u64; N]>()));
    Ok((decode_words(words)?, rest))
}
