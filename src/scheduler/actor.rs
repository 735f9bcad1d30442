//! The actor that periodically sends this node's load to the other nodes and forgets disconnected
//! ones, and the receiver of their load reports.

use std::sync::Arc;

use faasm_config::SchedulerOptions;
use faasm_net::{Inbound, Net, Peer, ServiceId};
use faasm_util::actor::Supervised;
use faasm_wire::MalformedMessage;
use faasm_wire::load::NodeLoad;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use sysinfo::System;

use super::{Scheduler, metrics as names};

/// CPU and memory usage are sampled once per this many reports, since that takes milliseconds.
const TICKS_PER_SYSTEM_SAMPLE: u64 = 10;

/// Starts the actor, and registers the receiver of load reports.
pub(super) async fn spawn(
    scheduler: Scheduler,
    net: Net,
    options: SchedulerOptions,
) -> anyhow::Result<Supervised> {
    net.register(ServiceId::Load, Arc::new(ReportReceiver(scheduler.clone())));
    let reporter = LoadReporter { scheduler, net, options };
    Ok(faasm_util::actor::spawn_supervised(move || reporter.clone()).await?)
}

#[derive(Clone)]
struct LoadReporter {
    scheduler: Scheduler,
    net: Net,
    options: SchedulerOptions,
}

struct SchedulerTick;

struct SchedulerState {
    system: System,
    cpu_percent: u8,
    memory_percent: u8,
    ticks: u64,
}

impl Actor for LoadReporter {
    type Msg = SchedulerTick;
    type State = SchedulerState;
    type Arguments = ();

    async fn pre_start(
        &self,
        me: ActorRef<SchedulerTick>,
        (): (),
    ) -> Result<SchedulerState, ActorProcessingErr> {
        me.send_interval(self.options.report, || SchedulerTick);
        Ok(SchedulerState { system: System::new()?, cpu_percent: 0, memory_percent: 0, ticks: 0 })
    }

    async fn handle(
        &self,
        _: ActorRef<SchedulerTick>,
        _: SchedulerTick,
        state: &mut SchedulerState,
    ) -> Result<(), ActorProcessingErr> {
        if state.ticks.is_multiple_of(TICKS_PER_SYSTEM_SAMPLE) {
            state.sample_system();
        }
        state.ticks += 1;
        let mut load = self.scheduler.load();
        load.cpu_percent = state.cpu_percent;
        load.memory_percent = state.memory_percent;
        update_gauges(&load);
        let peers = self.net.peers().borrow().clone();
        let up = peers.values().filter_map(|status| status.up);
        let up = up.map(|peer| (peer.node, peer.incarnation)).collect();
        for (node, datagram) in self.scheduler.tick(load, up) {
            self.net.send_datagram(node, ServiceId::Load, &datagram);
        }
        Ok(())
    }
}

impl SchedulerState {
    fn sample_system(&mut self) {
        self.system.refresh_cpu_usage();
        self.system.refresh_memory();
        self.cpu_percent = self.system.global_cpu_usage().clamp(0.0, 100.0) as u8;
        let used = self.system.used_memory() * 100 / self.system.total_memory().max(1);
        self.memory_percent = used.min(100) as u8;
    }
}

fn update_gauges(load: &NodeLoad) {
    metrics::gauge!(names::QUEUED).set(load.queued);
    metrics::gauge!(names::FREE_RUN_PERMITS).set(load.capacity.free_run_permits);
    metrics::gauge!(names::FREE_INSTANCE_PERMITS).set(load.capacity.free_instance_permits);
    metrics::gauge!(names::RUNNING).set(load.capacity.running);
}

struct ReportReceiver(Scheduler);

impl Inbound for ReportReceiver {
    fn datagram(&self, from: Peer, bytes: &[u8]) -> Result<(), MalformedMessage> {
        self.0.handle_report(from, bytes)
    }
}
