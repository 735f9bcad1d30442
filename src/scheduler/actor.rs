//! The actor that runs the scheduler's report period and the timer of its queue, and the receiver
//! of the other schedulers' datagrams. No call passes through the actor's mailbox.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use faasm_net::{Inbound, Net, Peer, ServiceId};
use faasm_util::actor::Supervised;
use faasm_wire::MalformedMessage;
use parking_lot::Mutex;
use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::claim::CORE;
use super::{Scheduler, SchedulerInner, TIMER_PERIOD, metrics as names};

/// Finding the wait reasons of a queue above this length may take a millisecond, so it is done
/// only once in so many report periods.
const LONG_QUEUE: usize = 1_000;
const PERIODS_PER_LONG_QUEUE_SAMPLE: u64 = 10;

/// Starts the actor, and registers the receiver of datagrams.
pub(super) async fn spawn(
    scheduler: Scheduler,
    net: Net,
    report_period: Duration,
) -> anyhow::Result<Supervised> {
    for service in [ServiceId::Load, ServiceId::Scheduler] {
        net.register(service, Arc::new(ReportReceiver(Arc::downgrade(&scheduler.inner), service)));
    }
    let actor = SchedulerActor { scheduler, net, report_period };
    Ok(faasm_util::actor::spawn_supervised(move || actor.clone()).await?)
}

/// Runs only on request, so that it does not wake an idle node.
#[derive(Default)]
pub(super) struct QueueTimer {
    is_armed: AtomicBool,
    actor: Mutex<Option<ActorRef<SchedulerEvent>>>,
}

impl QueueTimer {
    /// Makes the actor run [`Scheduler::on_timer`] within [`TIMER_PERIOD`].
    pub fn request(&self) {
        if !self.is_armed.load(Ordering::SeqCst)
            && !self.is_armed.swap(true, Ordering::SeqCst)
            && let Some(actor) = &*self.actor.lock()
        {
            // If the actor has failed, its replacement arms the timer.
            let _ = actor.cast(SchedulerEvent::ArmTimer);
        }
    }
}

#[derive(Clone)]
struct SchedulerActor {
    scheduler: Scheduler,
    net: Net,
    report_period: Duration,
}

enum SchedulerEvent {
    ReportDue,
    ArmTimer,
    TimerDue,
}

impl Actor for SchedulerActor {
    type Msg = SchedulerEvent;
    /// The number of report periods so far.
    type State = u64;
    type Arguments = ();

    async fn pre_start(
        &self,
        me: ActorRef<SchedulerEvent>,
        (): (),
    ) -> Result<u64, ActorProcessingErr> {
        self.update_members();
        me.send_interval(self.report_period, || SchedulerEvent::ReportDue);
        let timer = &self.scheduler.inner.timer;
        *timer.actor.lock() = Some(me);
        timer.is_armed.store(false, Ordering::SeqCst);
        timer.request();
        Ok(0)
    }

    async fn handle(
        &self,
        me: ActorRef<SchedulerEvent>,
        event: SchedulerEvent,
        periods: &mut u64,
    ) -> Result<(), ActorProcessingErr> {
        let scheduler = &self.scheduler;
        match event {
            SchedulerEvent::ArmTimer => {
                drop(me.send_after(TIMER_PERIOD, || SchedulerEvent::TimerDue))
            }
            SchedulerEvent::TimerDue => {
                scheduler.inner.timer.is_armed.store(false, Ordering::SeqCst);
                scheduler.on_timer();
            }
            SchedulerEvent::ReportDue => {
                self.update_members();
                let peers = self.net.peers().borrow().clone();
                let up = peers.values().filter_map(|status| status.up);
                scheduler.tick(up.map(|peer| (peer.node, peer.incarnation)).collect());
                update_permit_gauges(scheduler);
                if scheduler.queue_len() <= LONG_QUEUE
                    || periods.is_multiple_of(PERIODS_PER_LONG_QUEUE_SAMPLE)
                {
                    update_demand_gauges(scheduler);
                }
                *periods += 1;
            }
        }
        Ok(())
    }
}

impl SchedulerActor {
    fn update_members(&self) {
        let peers = self.net.peers().borrow().clone();
        self.scheduler.inner.state.lock().views.set_members(peers.keys().copied());
    }
}

fn update_permit_gauges(scheduler: &Scheduler) {
    let capacity = scheduler.capacity();
    metrics::gauge!(names::QUEUED).set(scheduler.queue_len() as f64);
    metrics::gauge!(names::FREE_RUN_PERMITS).set(capacity.free_run_permits);
    metrics::gauge!(names::FREE_INSTANCE_PERMITS).set(capacity.free_instance_permits);
    metrics::gauge!(names::RUNNING).set(capacity.running);
}

fn update_demand_gauges(scheduler: &Scheduler) {
    let (demand, cores) = (scheduler.demand(), |cpus: u64| cpus as f64 / f64::from(CORE));
    metrics::gauge!(names::CORES).set(demand.workers);
    metrics::gauge!(names::DEMAND_CORES).set(cores(demand.cpus_used));
    for waiting in demand.waiting {
        metrics::gauge!(names::WAITING, "reason" => waiting.reason.name())
            .set(waiting.calls as f64);
    }
    let unmet = || demand.waiting.iter().filter(|waiting| waiting.reason.is_unmet_demand());
    metrics::gauge!(names::UNMET_CORES).set(cores(unmet().map(|it| it.cpus).sum()));
    metrics::gauge!(names::UNMET_MEMORY).set(unmet().map(|it| it.memory as f64).sum::<f64>());
}

/// The reference is weak, because the scheduler holds the network.
struct ReportReceiver(Weak<SchedulerInner>, ServiceId);

impl Inbound for ReportReceiver {
    fn datagram(&self, from: Peer, bytes: &[u8]) -> Result<(), MalformedMessage> {
        let scheduler = self.0.upgrade().map(|inner| Scheduler { inner });
        scheduler.map_or(Ok(()), |scheduler| scheduler.handle_datagram(from, self.1, bytes))
    }
}
