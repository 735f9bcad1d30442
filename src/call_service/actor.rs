//! The actor that runs periodic work, such as deadline checks, and reacts to changes of
//! connections.

use std::time::Duration;

use faasm_calls::session_watch::SessionWatch;
use faasm_records::{Adopter, ScheduleRepair};
use faasm_util::actor::Supervised;
use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::CallService;

/// How often deadlines are checked while few calls are live.
const TICK: Duration = Duration::from_millis(10);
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
}

impl CallMaintenance {
    pub fn new(service: CallService) -> Self {
        let watch = SessionWatch::new(service.calls.clone());
        let adopter = Adopter::new(service.invoker.clone());
        let schedule_repair = ScheduleRepair::new(service.records.clone());
        Self { service, watch, adopter, schedule_repair, ticks: 0 }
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
                // With an interval, slow ticks would pile up and keep the session from being renewed.
                me.send_after(TICK, || Message::Tick);
            }
        }
        Ok(())
    }
}
