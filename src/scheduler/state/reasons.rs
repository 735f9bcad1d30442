//! Explains on demand why calls wait, and recognizes the calls that no node can hold.

use faasm_config::units::format_size;
use faasm_types::cause::ErrorCause;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, NodeId};
use faasm_util::plural::counted;
use faasm_wire::calls::load::ResourceReport;

use super::PlacementState;
use super::batch::CallBatch;
use super::choice::{MAX_CANDIDATES, NodeSearch};
use crate::claim::{CORE, ResourceClaim, is_large_enough, total_cpus};
use crate::demand::{NodeDemand, UnmetDemand, WaitReason, WaitStatus};
use crate::requirements::{CallRequirements, PlacementConstraints};

impl<T> PlacementState<T> {
    /// Fails if every allowed node is known to be too small for the call's reservations. A member
    /// that is down counts, because it may be restarting.
    pub fn check_feasible(&self, call: &CallRequirements) -> Result<(), CallError> {
        let (here, cpus) = (self.resources(), call.cpus.unwrap_or(0));
        let (mut most_cpus, mut most_memory) = (None, None);
        let nodes = [self.me].into_iter().chain(self.views.nodes());
        for node in nodes.filter(|node| call.constraints.allows(*node)) {
            let report = if node == self.me { Some(&here) } else { self.views.last_report(node) };
            let Some(report) = report.filter(|it| !is_large_enough(it, call)) else {
                return Ok(());
            };
            most_cpus = most_cpus.max(Some(total_cpus(report)));
            most_memory =
                most_memory.max((cpus <= total_cpus(report)).then_some(report.memory_limit));
        }
        let (code, option, needed, most) = match (most_cpus, most_memory) {
            (_, Some(most)) => {
                let needed = format!("{} of memory", size(call.reserve_memory));
                (Errno::NoMem, "reserve_memory", needed, size(most))
            }
            (Some(most), None) => (Errno::Limit, "cpus", cores(cpus), cores(most)),
            // It is pinned to unknown nodes, which is a different error.
            (None, None) => return Ok(()),
        };
        let detail = format!(
            "the call reserves {needed}, but the largest node that may run it has {most} for \
             calls; lower `{option}`, or add a larger node"
        );
        Err(CallError::new(code, detail).with_cause(ErrorCause::ReservationTooLarge))
    }

    pub fn largest_memory(&self, constraints: &PlacementConstraints) -> Option<u64> {
        let others = self.views.nodes().filter(|node| constraints.allows(*node));
        let others = others.map(|node| Some(self.views.last_report(node)?.memory_limit));
        let own = constraints.allows(self.me).then_some(self.conditions.memory.limit);
        others.collect::<Option<Vec<_>>>()?.into_iter().chain(own).max()
    }

    /// Why a call is queued; `None` if it is not.
    pub fn wait_reason(&self, call: CallId) -> Option<WaitStatus> {
        let (key, position) = self.queued.get(&call)?;
        let batch = &*self.batches[key];
        let call = &batch.queue[position].0.requirements;
        let (reason, claim, nodes) = self.diagnose(batch, *position);
        let awaited = match reason {
            WaitReason::Cores | WaitReason::Memory
                if nodes.is_empty() && call.has_reservation() =>
            {
                format!(
                    "a node with {} and {} of memory",
                    cores(claim.demand()),
                    size(claim.memory)
                )
            }
            WaitReason::Cores => {
                let free = nodes.iter().map(|it| total_cpus(it).saturating_sub(it.demand)).max();
                match free.unwrap_or(0) {
                    0 if claim.demand() > 0 => format!("{} (none is free)", cores(claim.demand())),
                    free if free >= claim.demand() => "earlier calls to start".to_owned(),
                    free => format!(
                        "{} (at most {} free on a node)",
                        cores(claim.demand()),
                        cores(free)
                    ),
                }
            }
            WaitReason::Memory if claim.memory == 0 => "memory (none is free)".to_owned(),
            WaitReason::Memory => {
                let free = size(nodes.iter().map(|it| it.memory_free).max().unwrap_or(0));
                let prefix = if call.reserve_memory == 0 { "an estimated " } else { "" };
                let needed = size(claim.memory);
                format!("{prefix}{needed} of memory (at most {free} free on a node)")
            }
            WaitReason::Data => {
                let nodes = call.near.iter().flat_map(|near| &near.nodes);
                format!("a core near its data, on {}", alternatives(nodes))
            }
            WaitReason::InstanceLimit => {
                format!("an instance (the function's limit is {} per node)", call.max_instances)
            }
            WaitReason::PinnedNode => {
                format!("{}, to which it is pinned", alternatives(call.constraints.pin.iter()))
            }
        };
        Some(WaitStatus { reason, awaited })
    }

    /// Sums the queued calls. Each counts like the first of its batch, behind which it waits.
    /// Calls that are suspended for memory add only their number.
    pub fn demand(&self) -> NodeDemand {
        let mut waiting = WaitReason::ALL.map(UnmetDemand::none);
        for batch in self.backlog.values().map(|key| &*self.batches[key]) {
            let (position, head, _) =
                batch.head().expect("a batch in the backlog has a queued call");
            // Another node would get none of these calls.
            if batch.movable && self.keeps_brief_call(batch, &head.requirements) {
                continue;
            }
            let (reason, claim, _) = self.diagnose(batch, position);
            let (sum, calls) = (&mut waiting[reason as usize], batch.queue.len() as u64);
            sum.calls += calls;
            sum.cpus += calls * u64::from(claim.demand());
            sum.memory = sum.memory.saturating_add(calls.saturating_mul(claim.memory));
        }
        waiting[WaitReason::Memory as usize].calls += self.conditions.memory.waiters as u64;
        NodeDemand {
            workers: self.workers,
            cpus_used: self.totals.demand,
            memory_limit: self.conditions.memory.limit,
            memory_used: self.conditions.memory.used,
            waiting,
        }
    }

    /// A queued call's wait reason and claim, and the nodes that lack what it waits for.
    fn diagnose(
        &self,
        batch: &CallBatch<T>,
        position: i64,
    ) -> (WaitReason, ResourceClaim, Vec<ResourceReport>) {
        let (call, since) = &batch.queue[&position];
        let search = NodeSearch::new(self, batch, &call.requirements);
        let NodeSearch { call, claim, .. } = search;
        let nodes = [self.me].into_iter().chain(self.views.nodes());
        let nodes = nodes.filter_map(|node| search.candidate(node)).take(MAX_CANDIDATES);
        let (free, busy): (Vec<_>, Vec<_>) =
            nodes.map(|it| it.resources).partition(|it| claim.fits_cores(it));
        let nodes = if free.is_empty() { busy } else { free };
        let lacks_memory =
            |node: &ResourceReport| node.memory_free == 0 || !claim.fits_memory(node);
        let waited = self.conditions.now.saturating_duration_since(*since);
        let reason = match nodes.first() {
            None if call.is_at_instance_limit() => WaitReason::InstanceLimit,
            _ if !call.constraints.pin.is_empty() => WaitReason::PinnedNode,
            None if call.reserve_memory > self.conditions.memory.limit => WaitReason::Memory,
            Some(_) if nodes.iter().all(lacks_memory) => WaitReason::Memory,
            Some(node) if claim.fits_cores(node) && search.waits_for_data(waited) => {
                WaitReason::Data
            }
            _ => WaitReason::Cores,
        };
        (reason, claim, nodes)
    }
}

/// Rounds large sizes down to whole mebibytes.
fn size(bytes: u64) -> String {
    format_size(if bytes >= 1 << 20 { bytes >> 20 << 20 } else { bytes })
}

fn cores(thousandths: u32) -> String {
    counted(f64::from(thousandths) / f64::from(CORE), "core")
}

fn alternatives<'a>(nodes: impl Iterator<Item = &'a NodeId>) -> String {
    nodes.map(NodeId::to_string).collect::<Vec<_>>().join(" or ")
}
