//! The actor that runs periodic work, such as deadline checks, and reacts to changes of
//! connections.

use std::time::Duration;

use faasm_calls::session_watch::SessionWatch;
use faasm_calls::tree::CallTree;
use faasm_records::{Adopter, ScheduleRepair};
use faasm_util::actor::Supervised;
use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::CallService;

/// How often deadlines are checked while few calls are live.
const TICK: Duration = Duration::from_millis(10);
/// After so many ticks without a call, the node is idle. Short calls fall between two ticks, and
/// should not have to wake the actor often.
const TICKS_UNTIL_IDLE: u32 = 20;
/// An idle node sleeps for this many ticks at once, or until a call arrives. It divides the other
/// intervals.
const IDLE_TICKS: u32 = 10;
/// The interval between searches for durable calls without a coordinator.
const ADOPTION_TICKS: u64 = 20;
/// The interval between searches for schedules that a wrong clock has advanced too far.
const SCHEDULE_REPAIR_TICKS: u64 = 200;
/// The interval between releases of the outputs of completed parents.
const OUTPUT_RELEASE_TICKS: u64 = 20;
/// The interval between updates of gauges and evictions of expired records.
const HOUSEKEEPING_TICKS: u64 = 100;

/// The actor's state and logic, which the simulation runs without an actor.
pub(super) struct CallMaintenance {
    service: CallService,
    watch: SessionWatch,
    adopter: Adopter,
    schedule_repair: ScheduleRepair,
    ticks: u64,
    /// The consecutive ticks that have found no call.
    empty_ticks: u32,
}

impl CallMaintenance {
    pub fn new(service: CallService) -> Self {
        let watch = SessionWatch::new(service.calls.clone());
        let adopter = Adopter::new(service.invoker.clone());
        let schedule_repair = ScheduleRepair::new(service.records.clone());
        Self { service, watch, adopter, schedule_repair, ticks: 0, empty_ticks: 0 }
    }

    pub fn peers_changed(&mut self) {
        let (lost, connected) = self.watch.peers_changed();
        lost.into_iter().for_each(|node| self.service.jobs.on_node_lost(node));
        connected.into_iter().for_each(|node| self.service.records.in_memory.resend(node));
    }

    pub fn tick(&mut self) {
        self.ticks += 1;
        self.service.jobs.tick();
        self.watch.tick(self.ticks);
        if self.ticks.is_multiple_of(ADOPTION_TICKS) {
            self.adopter.start_round();
        }
        if self.ticks.is_multiple_of(SCHEDULE_REPAIR_TICKS) {
            self.schedule_repair.start_round();
        }
        if self.ticks.is_multiple_of(OUTPUT_RELEASE_TICKS) {
            self.service.calls.release_outputs();
        }
        if self.ticks.is_multiple_of(HOUSEKEEPING_TICKS) {
            self.watch.housekeeping();
            self.service.records.in_memory.housekeeping();
        }
    }

    /// Sends the next tick. With an interval, slow ticks would pile up and keep the session from
    /// being renewed.
    fn schedule_tick(&mut self, me: ActorRef<Message>) {
        let calls = self.service.calls.clone();
        let is_empty = calls.read(CallTree::is_empty);
        self.empty_ticks = if is_empty { self.empty_ticks.saturating_add(1) } else { 0 };
        if self.empty_ticks < TICKS_UNTIL_IDLE {
            me.send_after(TICK, || Message::Tick);
            return;
        }
        self.service.calls.node.spawn(async move {
            let message = match tokio::time::timeout(TICK * IDLE_TICKS, calls.wait_for_call()).await
            {
                Ok(()) => Message::CallArrived,
                Err(_) => Message::IdleTick,
            };
            // If the actor has failed, its replacement ticks by itself.
            let _ = me.cast(message);
        });
    }
}

pub(super) async fn spawn(service: CallService) -> anyhow::Result<Supervised> {
    Ok(faasm_util::actor::spawn_supervised(move || CallsTicker { service: service.clone() })
        .await?)
}

struct CallsTicker {
    service: CallService,
}

enum Message {
    Tick,
    /// The node has slept for [`IDLE_TICKS`].
    IdleTick,
    /// The node is no longer idle.
    CallArrived,
    PeersChanged,
}

impl Actor for CallsTicker {
    type Msg = Message;
    type State = CallMaintenance;
    type Arguments = ();

    async fn pre_start(
        &self,
        me: ActorRef<Message>,
        (): (),
    ) -> Result<CallMaintenance, ActorProcessingErr> {
        me.send_after(TICK, || Message::Tick);
        let mut peers = self.service.calls.node.net.peers();
        self.service.calls.node.spawn(async move {
            while peers.changed().await.is_ok() && me.cast(Message::PeersChanged).is_ok() {}
        });
        Ok(CallMaintenance::new(self.service.clone()))
    }

    async fn handle(
        &self,
        me: ActorRef<Message>,
        message: Message,
        maintenance: &mut CallMaintenance,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            Message::PeersChanged => maintenance.peers_changed(),
            Message::Tick => {
                maintenance.tick();
                maintenance.schedule_tick(me);
            }
            Message::IdleTick => {
                // The count must not skip a multiple of the other intervals.
                maintenance.ticks = (maintenance.ticks + 1).next_multiple_of(IDLE_TICKS.into()) - 1;
                maintenance.tick();
                maintenance.schedule_tick(me);
            }
            Message::CallArrived => {
                maintenance.empty_ticks = 0;
                maintenance.schedule_tick(me);
            }
        }
        Ok(())
    }
}
