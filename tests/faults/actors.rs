//! Checks that each message applies once and in order, in a single activation, while nodes are
//! killed and paused, the power fails and links are cut. The guest is `actors/sequence.c`.
//!
//! By default, each test injects a few faults. With `FAASM_ACTOR_MESSAGES`, it injects all kinds until
//! durable actors have replied to that many messages. `FAASM_ACTORS_SEED` seeds the faults and the load.

mod checker;
pub mod clients;
mod retries;

use std::time::Duration;

use faasm::api::actors::ActorView;
use faasm_harness::{seed, setting, skip};
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::netns::{self, Hosts};
use faasm_testkit::wait::{StopOnDrop, wait_for};

use self::checker::Applied;
use self::clients::{DURABLE, Load, RECOVERY_TIMEOUT, SENDERS, SLEEPY, Target, VOLATILE};
use crate::histories::plan::{self, Fault, Kind, NODES};
use crate::histories::testbed::{Loopback, Testbed};

/// The plan of faults is longer than any run.
const PLAN_DURATION: Duration = Duration::from_secs(24 * 3600);
/// Bounds the duration of a run on a slow machine, by leaving more time between the faults.
const MAX_FAULTS: u64 = 48;
/// The first pauses and cuts last this long, so that the owner returns after it has been replaced.
const FAILOVER_DURATION: Duration = Duration::from_secs(6);

#[test]
fn messages_apply_once_under_kills_pauses_and_power_failures() {
    let testbed = Loopback::with_options("actors.idle = '300ms'");
    check(&testbed, &[Kind::Kill, Kind::Usurp, Kind::PowerCut]);
}

#[test]
fn messages_apply_once_under_partitions() {
    if let Some(why) = netns::missing() {
        return skip(why);
    }
    check(&Hosts::up(NODES), &[Kind::Isolate, Kind::OneWay]);
}

fn check(testbed: &dyn Testbed, short_round: &[Kind]) {
    let (seed, messages) = (seed("FAASM_ACTORS_SEED"), setting("FAASM_ACTOR_MESSAGES"));
    let kinds = messages.map_or_else(|| short_round.to_vec(), |_| testbed.kinds());
    let wanted = messages.unwrap_or(0);
    let load = &Load::new(testbed, seed);
    verify_during(load, || {
        let mut healed = Duration::ZERO;
        for (index, mut fault) in plan::faults(seed, &kinds, PLAN_DURATION).into_iter().enumerate()
        {
            load.wait_for_progress();
            while load.durable_replies() < wanted * index as u64 / MAX_FAULTS {
                load.wait_for_progress();
            }
            if index >= kinds.len() && load.durable_replies() >= wanted {
                break;
            }
            std::thread::sleep(fault.from - std::mem::replace(&mut healed, fault.until));
            if index < kinds.len() && fault.kind.delays_messages() {
                fault.until = fault.from + FAILOVER_DURATION;
            }
            inject(testbed, load, fault, if index % 3 == 2 { VOLATILE } else { DURABLE });
        }
    });
}

/// Sends messages while `inject_faults` runs, and then checks their replies and the actors.
pub fn verify_during(load: &Load<'_>, inject_faults: impl FnOnce()) {
    for (name, query) in
        [("durable", "actor=durable"), ("volatile", "actor=volatile"), ("relay", "")]
    {
        let line = format!("PUT /v1/functions/alice/{name}?{query}");
        load.until_success(&line, &guest_bytes("actors/sequence"));
    }
    let (applied, relayed) = std::thread::scope(|scope| {
        let stop = StopOnDrop(&load.stop);
        let senders: Vec<_> =
            (0..SENDERS.len()).map(|it| scope.spawn(move || load.send(it))).collect();
        let relay = scope.spawn(|| load.relay());
        inject_faults();
        drop(stop);
        let applied = senders.into_iter().flat_map(|sender| sender.join().unwrap());
        (applied.collect::<Vec<_>>(), relay.join().unwrap())
    });
    verify(load, &applied);
    let audit = load.audit("durable", "relayed");
    assert!(relayed.contains(&audit.position), "{audit:?}, but functions sent {relayed:?}");
    println!("{} replies, of which {} were durable", applied.len(), load.durable_replies());
}

/// Injects a fault at the node of an actor, and heals it.
fn inject(testbed: &dyn Testbed, load: &Load<'_>, mut fault: Fault, target: Target) {
    let line = format!("GET /v1/actors/alice/{}?actor={}", target.function, target.key);
    if let Some(owner) = load.until_success(&line, b"").json::<ActorView>().node {
        let owner = owner.trim_start_matches('n').parse().expect("the number of a node");
        fault.other = if fault.other == owner { fault.node } else { fault.other };
        fault.node = owner;
    }
    println!("{:8.1?} after {} replies: {fault:?}", load.now(), load.durable_replies());
    testbed.begin(&fault);
    std::thread::sleep(fault.until - fault.from);
    testbed.end(&fault);
}

fn verify(load: &Load<'_>, applied: &[Applied]) {
    let history =
        |target| applied.iter().filter(|it| SENDERS[it.sender] == target).copied().collect();
    assert_eq!(checker::check_volatile(history(VOLATILE)), Ok(()));
    load.audit(VOLATILE.function, VOLATILE.key);
    for target in [DURABLE, SLEEPY] {
        let handled = load.audit(target.function, target.key).position;
        assert_eq!(checker::check_durable(history(target), handled), Ok(()), "{target:?}");
    }
    let last = load.audit(DURABLE.function, DURABLE.key);
    wait_for("each one-way message has arrived once", RECOVERY_TIMEOUT, || {
        (load.audit("durable", "mirror").position == last.position).then_some(())
    });
    wait_for("the periodic alarm rings again", RECOVERY_TIMEOUT, || {
        (load.audit(DURABLE.function, DURABLE.key).ticks > last.ticks).then_some(())
    });
}
