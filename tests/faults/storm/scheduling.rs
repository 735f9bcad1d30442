//! Well-formed scheduling messages with meaningless amounts.

use faasm::wire::calls::load::{
    CallActivity, ResourceReport, SchedulerMessage, StartMode, StartTerms,
};
use faasm::wire::calls::{CallMessage, CapacityReport, StartScheduling};
use rand::Rng;

use crate::mutate::Mutator;

const MODES: [StartMode; 4] =
    [StartMode::FreeCore, StartMode::Prefetch, StartMode::Oversubscribe, StartMode::Queue];

fn number32(mutator: &mut Mutator, usual: u64) -> u32 {
    u32::try_from(mutator.number(usual)).unwrap_or(u32::MAX)
}

fn resources(mutator: &mut Mutator, capacity: CapacityReport) -> ResourceReport {
    ResourceReport {
        seq: mutator.number(1),
        acknowledged: mutator.number(1),
        capacity,
        workers: number32(mutator, 2),
        demand: number32(mutator, 1_000),
        reserved: number32(mutator, 1_000),
        memory_limit: mutator.number(1 << 30),
        memory_free: mutator.number(1 << 30),
        holders: number32(mutator, 1),
        waiting_holders: number32(mutator, 1),
        accepting: mutator.rng().random(),
    }
}

pub fn datagram(mutator: &mut Mutator, capacity: CapacityReport) -> SchedulerMessage {
    let own = resources(mutator, capacity);
    let (ticket, peak_memory) = (mutator.number(1), mutator.number(1 << 20));
    let (is_asleep, may_spin) = mutator.rng().random();
    let call = CallActivity { ticket, peak_memory, is_asleep, may_spin };
    match mutator.rng().random_range(0..4) {
        0 => SchedulerMessage::Load { own, modules: Vec::new(), rumors: Vec::new() },
        1 => SchedulerMessage::Probe,
        2 => SchedulerMessage::Offer(own),
        _ => SchedulerMessage::Activity(own, vec![call]),
    }
}

/// Converts half of the messages to the forms that carry reservations and resources.
pub fn maybe_scheduled(mutator: &mut Mutator, message: CallMessage) -> CallMessage {
    match message {
        _ if mutator.rng().random() => message,
        CallMessage::Start(start) => {
            let terms = StartTerms {
                ticket: mutator.number(1),
                mode: MODES[mutator.rng().random_range(0..MODES.len())],
                batch: Some(mutator.number(1)),
                max_wait_ms: mutator.number(10) as u8,
                memory_estimate: mutator.number(1 << 20),
            };
            let reserves: bool = mutator.rng().random();
            let cpus = reserves.then(|| mutator.rng().random_range(0..10_000));
            let reserve_memory = reserves.then(|| mutator.number(1 << 20));
            let scheduling = StartScheduling { terms, cpus, reserve_memory, policy: None };
            CallMessage::ScheduledStart(Box::new(start), Box::new(scheduling), None)
        }
        CallMessage::Accepted(call, attempt, capacity) => {
            let report = Box::new(resources(mutator, capacity));
            CallMessage::ScheduledResponse(call, attempt, None, report)
        }
        CallMessage::Done(done) => {
            let report = Box::new(resources(mutator, done.capacity));
            CallMessage::ScheduledDone(Box::new(done), report, mutator.number(1 << 20))
        }
        other => other,
    }
}
