//! The actor that runs the periodic work: the state machine's timers, deadlock probes and gauges.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use faasm_scheduler::WaitReason;
use faasm_types::id::{CallId, NodeId};
use faasm_util::clock;
use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::metrics as names;
use super::shell::ActorShell;
use super::shortages::ActorShortage;
use super::view::ShellView;
use crate::{ActorEvent, EvictionScope, PROBE_DELAY, TICK};

/// A tick visits every route under the lock. With very many, the pause after it grows to this
/// multiple of its duration, so that messages still flow.
const PAUSE_FACTOR: u32 = 8;
/// Bounds how late an alarm is.
const MAX_PAUSE: Duration = Duration::from_millis(250);
/// The interval of probes and gauges.
const HOUSEKEEPING_TICKS: u64 = 25;
/// The interval between evictions while calls wait for memory or cores.
const EVICTION_TICKS: u64 = 5;
/// A node without routes or activations sleeps for this many ticks at once.
const IDLE_TICKS: u32 = 5;
/// The number of other nodes that are asked for cores at once.
const MAX_ASKED_NODES: usize = 8;
/// The victim of a deadlock is its queued message with the greatest id, so only those are probed.
const MAX_PROBES_PER_CALL: usize = 8;

pub(super) struct ActorTicker(pub Arc<ActorShell>);

impl Actor for ActorTicker {
    type Msg = ();
    /// The number of ticks so far.
    type State = u64;
    type Arguments = ();

    async fn pre_start(&self, me: ActorRef<()>, (): ()) -> Result<u64, ActorProcessingErr> {
        me.cast(())?;
        Ok(0)
    }

    async fn handle(
        &self,
        me: ActorRef<()>,
        (): (),
        ticks: &mut u64,
    ) -> Result<(), ActorProcessingErr> {
        let started_at = clock::now();
        *ticks += 1;
        self.0.evictions.lock().clear();
        self.0.handle(ActorEvent::Tick);
        if ticks.is_multiple_of(EVICTION_TICKS) {
            self.0.free_awaited_resources(ticks.is_multiple_of(HOUSEKEEPING_TICKS));
            self.0.report_memory_shortages();
        }
        if ticks.is_multiple_of(HOUSEKEEPING_TICKS) {
            self.0.probe_long_waits();
            self.0.forget_deleted_functions();
            self.0.update_gauges();
            self.0.rebalance();
            self.0.shortages.forget_old();
            self.0.warnings.store(0, Ordering::Relaxed);
        }
        let mut pause = (clock::now() - started_at) * PAUSE_FACTOR;
        if self.0.tables.lock().node.is_empty() {
            // The count must not skip a multiple of the other intervals.
            *ticks = (*ticks + 1).next_multiple_of(IDLE_TICKS.into()) - 1;
            pause = TICK * IDLE_TICKS;
        }
        me.send_after(pause.clamp(TICK, MAX_PAUSE), || ());
        Ok(())
    }
}

impl ActorShell {
    /// Probes from the messages that blocked calls await. The waits themselves need no timers.
    fn probe_long_waits(self: &Arc<Self>) {
        let tables = self.tables.lock();
        if tables.messages.is_empty() {
            return;
        }
        let victims: Vec<CallId> = self.calls.read(|tree| {
            let messages = tree.hosted_except_messages().flat_map(|live| {
                let mut awaited = live.awaited_for(PROBE_DELAY);
                awaited.retain(|child| tables.messages.contains_key(child));
                awaited.sort_unstable();
                awaited.into_iter().rev().take(MAX_PROBES_PER_CALL)
            });
            messages.collect()
        });
        drop(tables);
        victims.into_iter().for_each(|message| self.handle(ActorEvent::Probe(message)));
    }

    /// An actor can be created just while its function is deleted.
    fn forget_deleted_functions(&self) {
        let exists = |function: &_| self.calls.node.consensus.function(function).is_some();
        self.placements.lock().retain(|function, _| exists(function));
        let tables = self.tables.lock();
        let instances = tables.activations.values().map(|activation| &activation.instance);
        let orphans: Vec<_> = instances
            .filter(|it| it.waker.get().is_some() && !exists(&it.actor.function))
            .cloned()
            .collect();
        drop(tables);
        orphans.iter().for_each(|instance| _ = instance.stop());
    }

    fn update_gauges(&self) {
        let tables = self.tables.lock();
        let (active, queued) = (tables.node.active_count(), tables.node.queued_count());
        drop(tables);
        metrics::gauge!(names::ACTIVE).set(active as f64);
        metrics::gauge!(names::QUEUED_MESSAGES).set(queued as f64);
    }

    fn report_memory_shortages(&self) {
        let users = self.tables.lock().node.users_without_memory(&ShellView::new(self));
        for user in users {
            self.memory.note_shortage();
            self.shortages.report(&user, ActorShortage::Memory);
        }
    }

    /// Frees the memory and the reserved cores of idle actors for the calls that wait for some.
    fn free_awaited_resources(self: &Arc<Self>, asks_peers: bool) {
        let active = self.tables.lock().node.active_count();
        if active == 0 && !asks_peers {
            return;
        }
        let demand = self.calls.node.scheduler.demand();
        for waiting in demand.waiting.into_iter().filter(|waiting| waiting.calls > 0) {
            match waiting.reason {
                WaitReason::Memory => self.evict(EvictionScope::default(), active),
                WaitReason::Cores | WaitReason::PinnedNode => {
                    let mut nodes = vec![self.calls.node.me];
                    if asks_peers {
                        nodes.extend(self.random_peers(MAX_ASKED_NODES));
                    }
                    let cpus = u32::try_from(waiting.cpus / waiting.calls).unwrap_or(u32::MAX);
                    self.handle(ActorEvent::CoresWanted { nodes, cpus });
                }
                WaitReason::Data | WaitReason::InstanceLimit => {}
            }
        }
    }

    /// Up to `count` connected nodes that understand protocol version 14.
    pub fn random_peers(&self, count: usize) -> Vec<NodeId> {
        if !self.is_finalized() {
            return Vec::new();
        }
        let node = &self.calls.node;
        let mut peers: Vec<_> = node.connected().into_keys().filter(|it| *it != node.me).collect();
        peers.sort_by_cached_key(|_| node.random_u128());
        peers.truncate(count);
        peers
    }
}
