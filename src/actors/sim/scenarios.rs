//! Single situations, with outcomes that are more precise than the invariants require.

use faasm_actor_store::DELETED_GENERATION;
use faasm_types::errno::Errno;
use faasm_types::id::NodeId;
use faasm_wire::actors::JournalEntry;
use faasm_wire::actors::failures::MailOrigin;

use super::clients::{Action, Source, actor};
use super::guests::{FOLLOW_UP, PAYMENTS};
use super::world::{LEASE_MS, NODES, PlantedBug, World};
use crate::{ActorEvent, MessageWaiter, MoveRequest, RetryPolicy};

const SENDER: Source = Source::Node(NODES[0]);

/// A cluster without faults, whose actors hibernate after 8 s.
fn cluster() -> World {
    World::new(0, None)
}

impl World {
    fn outcome(&mut self, token: usize) -> Result<u64, Errno> {
        let deadline = self.now + 60_000;
        loop {
            if let Some(outcome) = self.workload.messages[token].outcome {
                return outcome;
            }
            assert!(self.now < deadline, "message {token} should complete");
            self.run_for(10);
        }
    }

    /// Returns the number of messages that the actor had handled before.
    fn call(&mut self, key: &str, action: Action) -> Result<u64, Errno> {
        let token = self.send(SENDER, key, action);
        self.outcome(token)
    }

    fn pipeline<const N: usize>(
        &mut self,
        key: &str,
        actions: [Action; N],
    ) -> [Result<u64, Errno>; N] {
        actions.map(|action| self.send(SENDER, key, action)).map(|token| self.outcome(token))
    }

    fn add_for(&mut self, waiter: MessageWaiter, source: Source) -> usize {
        let token = self.create(source, &actor("d1"), Action::Add);
        self.workload.messages[token].waiter = waiter;
        self.submit(token);
        token
    }

    /// Places the actors that `run` activates on `node`.
    fn placing_on(&mut self, node: NodeId, run: impl FnOnce(&mut Self)) {
        self.placement = Some(node);
        run(self);
        self.placement = None;
    }

    fn owner(&self, key: &str) -> Option<NodeId> {
        self.live_owner(&actor(key))
    }

    fn errors(&self) -> Vec<Errno> {
        self.workload.messages.iter().filter_map(|it| it.outcome?.err()).collect()
    }
}

#[test]
fn a_trap_undoes_one_durable_message_but_restarts_a_volatile_actor() {
    for (key, next) in [("d1", 1), ("v1", 0)] {
        let outcomes = cluster().pipeline(key, [Action::Sleep(1), Action::Trap, Action::Add]);
        assert_eq!(outcomes, [Ok(0), Err(Errno::Failed), Ok(next)]);
    }
}

#[test]
fn a_drain_under_load_loses_no_variable_and_fails_no_message() {
    for key in ["d1", "v1"] {
        let mut world = cluster();
        let tokens = [Action::Sleep(5); 300].map(|action| world.send(SENDER, key, action));
        world.run_for(200);
        let owner = world.owner(key).unwrap();
        world.node(owner).draining_until = u64::MAX;
        assert_eq!(tokens.map(|it| world.outcome(it)), tokens.map(|it| Ok(it as u64)));
        assert_ne!(world.owner(key), Some(owner));
    }
}

#[test]
fn an_idle_volatile_actor_survives_the_loss_of_the_quorum_unless_it_has_threads() {
    let mut world = cluster();
    assert_eq!(world.call("v2", Action::Add), Ok(0));
    assert_eq!(world.call("v1", Action::Add), Ok(0));
    NODES.into_iter().for_each(|node| world.node(node).isolated_until = 2 * LEASE_MS);
    world.run_for(3 * LEASE_MS);
    assert_eq!(world.call("v1", Action::AddToExisting(Some(1))), Ok(1));
    assert_eq!(world.call("v2", Action::AddToExisting(Some(1))), Err(Errno::Stale));
}

#[test]
fn a_volatile_actor_survives_hibernation_but_not_its_node() {
    let mut world = cluster();
    assert_eq!(world.call("v1", Action::Add), Ok(0));
    world.settle();
    assert_eq!(world.call("v1", Action::Add), Ok(1));
    world.restart(world.owner("v1").unwrap(), 0);
    world.run_for(2 * LEASE_MS);
    let outcomes = world.pipeline("v1", [1, 2].map(Some).map(Action::AddToExisting));
    assert_eq!(outcomes, [Err(Errno::Stale), Ok(0)]);
}

#[test]
fn a_trap_in_an_upgrade_changes_nothing() {
    for key in ["d1", "v1"] {
        let mut world = cluster();
        world.workload.save_hook_traps = true;
        let outcomes = world.pipeline(key, [Action::Add, Action::Upgrade, Action::Add]);
        assert_eq!(outcomes, [Ok(0), Err(Errno::Failed), Ok(1)]);
    }
}

#[test]
fn a_cancelled_message_is_skipped() {
    let mut world = cluster();
    let actions = [Action::Sleep(500), Action::Add, Action::Add];
    let tokens = actions.map(|action| world.send(SENDER, "d1", action));
    world.run_for(100);
    world.cancel(tokens[1]);
    assert_eq!(tokens.map(|it| world.outcome(it)), [Ok(0), Err(Errno::Cancelled), Ok(1)]);
}

#[test]
fn a_deletion_ends_a_stuck_turn() {
    let mut world = cluster();
    let stuck = world.send(SENDER, "dx", Action::Sleep(3_600_000));
    world.run_for(100);
    world.delete(NODES[1], "dx");
    assert_eq!(world.outcome(stuck), Err(Errno::NoEnt));
    let existing = Action::AddToExisting(None);
    let outcomes = world.pipeline("dx", [existing, Action::Add, existing]);
    assert_eq!(outcomes, [Err(Errno::NoEnt), Ok(0), Ok(1)]);
}

#[test]
fn an_actor_that_deletes_itself_first_empties_its_outbox() {
    let mut world = cluster();
    world.send(SENDER, "d1", Action::Sleep(2_000));
    assert_eq!(world.pipeline("dx", [Action::Post("d1"), Action::DeleteSelf]), [Ok(0), Ok(1)]);
    world.restart(world.owner("dx").unwrap(), 0);
    world.settle();
    assert_eq!(world.call("dx", Action::AddToExisting(None)), Err(Errno::NoEnt));
    world.run_for(12 * 60_000);
    assert!(!world.store.contains_key(&actor("dx")));
    let mut wakes = world.workload.messages.iter().filter(|it| it.source == Source::Timer);
    assert!(wakes.all(|it| it.outcome == Some(Ok(0))));
    assert_eq!(world.store[&actor("d1")].memory.last(), Some(&(1 | FOLLOW_UP)));
}

#[test]
fn a_duplicate_does_not_run_after_its_actor_has_deleted_itself() {
    let mut world = cluster();
    let actions = [Action::Add, Action::Post("d1"), Action::DeleteSelf];
    let [_, post, _] = actions.map(|action| world.send(Source::Client(1), "dsx", action));
    world.settle();
    world.workload.messages[post].outcome = None;
    world.submit(post);
    assert_eq!(world.outcome(post), Ok(1));
    world.settle();
    assert_eq!(world.store[&actor("dsx")].header.generation, DELETED_GENERATION);
    assert_eq!(world.call("dsx", Action::Add), Ok(0));
    world.settle();
    assert_eq!(world.call("dsx", Action::Add), Ok(1));
}

#[test]
fn a_one_way_message_creates_an_actor_again_that_is_still_deleting_itself() {
    let mut world = cluster();
    world.send(SENDER, "d1", Action::Sleep(20_000));
    world.run_for(100);
    assert_eq!(world.pipeline("dsx", [Action::Post("d1"), Action::DeleteSelf]), [Ok(0), Ok(1)]);
    let post = world.send(SENDER, "d2", Action::Post("dsx")) as u64;
    world.settle();
    assert_eq!(world.store[&actor("dsx")].memory, [post | FOLLOW_UP]);
    assert_eq!(world.store[&actor("d1")].memory, [0, 1 | FOLLOW_UP]);
}

#[test]
fn later_alarms_survive_the_loss_of_a_wake_up() {
    let mut world = World::new(0, Some(PlantedBug::SchedulesNoWake));
    world.send(SENDER, "d1", Action::Alarm(20_000));
    world.run_for(90_000);
    world.bug = None;
    let alarm = world.send(SENDER, "d1", Action::Alarm(20_000)) as u64;
    world.run_for(21_000);
    assert_eq!(world.store[&actor("d1")].memory.last(), Some(&(alarm | FOLLOW_UP)));
}

#[test]
fn without_idle_actors_eviction_takes_the_youngest_that_waits_for_its_outbox() {
    let mut world = cluster();
    NODES[1..].iter().for_each(|node| world.node(*node).draining_until = u64::MAX);
    world.send(SENDER, "d1", Action::Sleep(3_000));
    for key in ["d2", "d3"] {
        world.run_for(100);
        assert_eq!(world.call(key, Action::Post("d1")), Ok(0));
    }
    world.run_for(1_000);
    world.handle(NODES[0], ActorEvent::Evict { scope: Default::default(), count: 2 });
    world.run_for(1_000);
    assert_eq!(["d2", "d3"].map(|key| world.owner(key)), [Some(NODES[0]), None]);
    world.settle();
}

#[test]
fn eviction_takes_the_least_recently_used_actor() {
    let mut world = cluster();
    NODES[1..].iter().for_each(|node| world.node(*node).draining_until = u64::MAX);
    assert_eq!(["v1", "v2", "v1"].map(|key| world.call(key, Action::Add)), [Ok(0), Ok(0), Ok(1)]);
    world.handle(NODES[0], ActorEvent::Evict { scope: Default::default(), count: 1 });
    world.run_for(100);
    assert_eq!(["v1", "v2"].map(|key| world.owner(key)), [Some(NODES[0]), None]);
}

#[test]
fn a_chain_of_calls_that_returns_to_its_start_is_a_deadlock() {
    for chain in [&["d1"][..], &["v1", "d2", "d1"]] {
        let mut world = cluster();
        assert_eq!(world.call("d1", Action::Ask(chain)), Ok(0));
        assert_eq!(world.errors(), [Errno::DeadLk]);
    }
}

#[test]
fn actors_that_call_each_other_at_once_lose_one_message() {
    let mut world = cluster();
    for (key, chain) in [("d1", &["d2"]), ("d2", &["d1"])] {
        world.send(SENDER, key, Action::Sleep(200));
        world.send(SENDER, key, Action::Ask(chain));
    }
    world.settle();
    assert_eq!(world.errors(), [Errno::DeadLk]);
}

#[test]
fn a_long_wait_for_a_busy_actor_is_no_deadlock() {
    let mut world = cluster();
    world.send(SENDER, "d2", Action::Sleep(5_000));
    world.run_for(100);
    assert_eq!(world.call("d1", Action::Ask(&["v1", "d2"])), Ok(0));
    assert_eq!(world.errors(), []);
}

#[test]
fn unawaited_messages_outlast_an_exhausted_quota_in_order_and_with_backoff() {
    for source in [SENDER, Source::Client(0)] {
        let mut world = cluster();
        world.workload.quota_exhausted_until = world.now + 30_000;
        let tokens = [MessageWaiter::Nobody; 3].map(|waiter| world.add_for(waiter, source));
        assert_eq!(tokens.map(|it| world.outcome(it)), [Ok(0), Ok(1), Ok(2)]);
        assert!(world.workload.rejected_writes < 10, "the retries should back off");
        world.settle();
    }
}

#[test]
fn an_unawaited_message_outlasts_a_full_disk_that_also_rejects_claims() {
    let mut world = cluster();
    assert_eq!(world.call("d1", Action::Add), Ok(0));
    world.workload.is_disk_full = true;
    let post = world.add_for(MessageWaiter::Nobody, SENDER);
    world.run_for(10_000);
    assert_eq!(world.call("d1", Action::Add), Err(Errno::Io));
    world.workload.is_disk_full = false;
    assert_eq!(world.outcome(post), Ok(1));
    world.settle();
}

#[test]
fn an_unawaited_message_that_exceeds_the_quota_delays_no_caller() {
    let mut world = cluster();
    let post = world.add_for(MessageWaiter::Nobody, SENDER);
    world.workload.oversized = Some(post as u64);
    world.run_for(20_000);
    let started_ms = world.now;
    assert_eq!(world.call("d1", Action::Add), Err(Errno::Quota));
    let request = world.add_for(MessageWaiter::Client, SENDER);
    assert_eq!(world.outcome(request), Ok(0));
    assert!(world.now < started_ms + 3_000, "callers should not wait for the backoff");
    world.workload.oversized = None;
    assert_eq!(world.outcome(post), Ok(1));
    world.settle();
}

#[test]
fn an_unawaited_message_is_retried_only_until_its_call_is_aborted() {
    let mut world = cluster();
    world.workload.quota_exhausted_until = u64::MAX;
    let post = world.add_for(MessageWaiter::Nobody, SENDER);
    world.run_for(5_000);
    assert_eq!(world.workload.messages[post].outcome, None);
    world.cancel(post);
    world.settle();
}

#[test]
fn a_client_can_resend_a_message_whose_commit_was_rejected() {
    let mut world = cluster();
    let tokens =
        [Action::Add, Action::Sleep(500)].map(|it| world.send(Source::Client(0), "d1", it));
    world.workload.oversized = Some(tokens[0] as u64);
    assert_eq!(tokens.map(|it| world.outcome(it)), [Err(Errno::Quota); 2]);
    world.workload.oversized = None;
    tokens.into_iter().for_each(|token| world.lose_outcome(token));
    assert_eq!(tokens.map(|it| world.outcome(it)), [Ok(0), Ok(1)]);
}

#[test]
fn a_message_that_a_volatile_actor_has_lost_does_not_run_after_its_successor() {
    let (mut world, gateway) = (cluster(), NODES[0]);
    world.node(gateway).draining_until = u64::MAX;
    let [lost, successor] = [Action::Sleep(60_000), Action::Add]
        .map(|action| world.create(Source::Client(0), &actor("v1"), action));
    world.submit_on(gateway, lost);
    world.run_for(100);
    world.restart(world.owner("v1").unwrap(), 0);
    // The successor arrives while the gateway is looking for the actor.
    world.node(gateway).isolated_until = world.now + 5_000;
    world.run_for(4_000);
    world.submit_on(gateway, successor);
    assert_eq!([lost, successor].map(|it| world.outcome(it)), [Err(Errno::HostLost), Ok(0)]);
    world.lose_outcome(lost);
    assert_eq!(world.outcome(lost), Err(Errno::Stale));
}

#[test]
fn a_one_way_message_outlasts_an_outage_with_retries_and_is_not_overtaken() {
    let mut world = cluster();
    world.retry_policy = RetryPolicy { retries: 10, ..RetryPolicy::default() };
    world.workload.outage_percent = 100;
    assert_eq!(world.pipeline("d2", [Action::Post("d1"); 2]), [Ok(0), Ok(1)]);
    world.run_for(2_000);
    assert_eq!(world.call("d1", Action::Add), Ok(0), "other senders should continue");
    world.workload.outage_percent = 0;
    world.settle();
    assert_eq!(world.store[&actor("d1")].memory[1..], [FOLLOW_UP, 1 | FOLLOW_UP]);
}

#[test]
fn without_retries_a_failed_message_and_alarm_are_dead_letters_until_they_are_retried() {
    let mut world = cluster();
    world.workload.outage_percent = 100;
    assert_eq!(world.pipeline("d1", [Action::Post("d1"), Action::Alarm(1_000)]), [Ok(0), Ok(1)]);
    world.settle();
    assert_eq!(world.store[&actor("d1")].dead_letters(), [FOLLOW_UP, 1 | FOLLOW_UP]);
    world.workload.outage_percent = 0;
    assert_eq!(world.call("d1", Action::RetryFailed), Ok(2));
    world.settle();
    assert_eq!(world.store[&actor("d1")].memory, [0, 1, FOLLOW_UP, 1 | FOLLOW_UP]);
    assert_eq!(world.call("d1", Action::RetryFailed), Ok(0));
}

#[test]
fn a_failed_alarm_is_not_retried_once_the_actor_has_set_another() {
    let mut world = cluster();
    world.workload.outage_percent = 100;
    assert_eq!(world.call("d1", Action::Alarm(0)), Ok(0));
    world.settle();
    world.workload.outage_percent = 0;
    assert_eq!(world.pipeline("d1", [Action::Alarm(5_000), Action::RetryFailed]), [Ok(1), Ok(0)]);
    assert_eq!(world.store[&actor("d1")].dead_letters(), [FOLLOW_UP]);
}

#[test]
fn a_message_whose_recipient_is_deleted_while_it_runs_is_a_dead_letter_of_its_sender() {
    let mut world = cluster();
    world.send(SENDER, "dx", Action::Sleep(60_000));
    world.run_for(100);
    assert_eq!(world.call("d1", Action::Post("dx")), Ok(0));
    world.run_for(100);
    world.delete(NODES[1], "dx");
    world.settle();
    let failed = world.store[&actor("d1")].backlog().failed;
    let undelivered = MailOrigin::Undelivered { to: (&actor("dx")).into(), may_have_applied: true };
    assert_eq!(failed.iter().map(|mail| &mail.origin).collect::<Vec<_>>(), [&undelivered]);
    assert_eq!(world.call("d1", Action::RetryFailed), Ok(1));
    world.settle();
    assert_eq!(world.store[&actor("dx")].memory, [1 | FOLLOW_UP]);
}

#[test]
fn at_the_limit_dead_letters_are_dropped_unless_the_actor_has_retries() {
    for (retries, dropped, outbox) in [(0, 6, 0), (1, 0, 6)] {
        let mut world = cluster();
        world.retry_policy = RetryPolicy { retries, ..RetryPolicy::default() };
        world.workload.outage_percent = 100;
        for _ in 0..1_030 {
            assert!(world.call("d2", Action::Post("d1")).is_ok());
        }
        while world.store[&actor("d2")].backlog().counts.outbox > outbox {
            assert!(world.now < 3_600_000, "the recipient should take the messages");
            world.run_for(20_000);
        }
        world.run_for(20_000);
        let counts = world.store[&actor("d1")].backlog().counts;
        assert_eq!((counts.dead_letters, counts.dropped), (1_024, dropped));
        assert_eq!(world.store[&actor("d2")].backlog().counts.outbox, outbox);
        assert!(world.call("d1", Action::Add).is_ok(), "awaited messages are still handled");
    }
}

#[test]
fn a_turn_that_runs_again_gets_the_first_replies_and_leaves_none_behind() {
    let mut world = cluster();
    for (key, node) in [("d2", NODES[1]), ("d1", NODES[2])] {
        world.placing_on(node, |world| assert_eq!(world.call(key, Action::Add), Ok(0)));
    }
    let pay = world.send(SENDER, "d1", Action::Pay);
    world.run_for(90);
    let paid = [0, pay as u64 | PAYMENTS[0], pay as u64 | PAYMENTS[1]];
    assert_eq!(world.store[&actor("d2")].memory, paid);
    world.restart(NODES[2], 10_000);
    assert_eq!(world.outcome(pay), Ok(1));
    world.settle();
    assert_eq!(world.store[&actor("d2")].memory, paid);
    let last = world.store[&actor("d2")].journal.last().unwrap();
    let entries: Vec<JournalEntry> = faasm_wire::decode("journal", last).unwrap();
    assert!(
        matches!(&entries[..], [JournalEntry::Settled(keys)] if keys.len() == 2),
        "{entries:?}"
    );
}

#[test]
fn an_actor_whose_wake_hook_traps_is_upgraded_and_then_gets_the_messages_that_have_waited() {
    for key in ["d1", "v1"] {
        let mut world = cluster();
        assert_eq!(world.call(key, Action::Add), Ok(0));
        world.settle();
        world.workload.failing_wake_hooks.insert(actor(key));
        assert_eq!(world.call("d2", Action::Post(key)), Ok(0));
        world.run_for(7_000);
        let upgrade = world.send(Source::Client(0), key, Action::Upgrade);
        assert_eq!(world.outcome(upgrade), Ok(0));
        world.settle();
        assert_eq!(world.store[&actor(key)].memory, [0, 1 | FOLLOW_UP]);
    }
}

#[test]
fn only_an_idle_actor_with_a_reservation_yields_to_the_calls_of_another_node() {
    let mut world = cluster();
    world.placing_on(NODES[1], |world| {
        assert_eq!(["v1", "d1"].map(|key| world.call(key, Action::Add)), [Ok(0); 2]);
        world.send(SENDER, "d2", Action::Sleep(5_000));
        world.run_for(500);
    });
    for _ in 0..3 {
        world.handle(NODES[0], ActorEvent::CoresWanted { nodes: NODES.to_vec(), cpus: 1_000 });
        world.run_for(100);
    }
    assert_eq!(["v1", "d1", "d2"].map(|key| world.owner(key).is_some()), [true, false, true]);
}

#[test]
fn a_busy_actor_moves_once_and_loses_no_variable_and_no_message() {
    for key in ["d1", "v1"] {
        let mut world = cluster();
        world.placing_on(NODES[1], |world| assert_eq!(world.call(key, Action::Add), Ok(0)));
        let tokens = [Action::Sleep(100); 400].map(|action| world.send(SENDER, key, action));
        for (from, to) in [(NODES[1], NODES[2]), (NODES[2], NODES[1])] {
            world.run_for(12_000);
            world.handle(from, ActorEvent::Move(MoveRequest { to, count: 1, is_for_cores: true }));
            world.run_for(1_000);
            assert_eq!(world.owner(key), Some(NODES[2]));
        }
        assert_eq!(tokens.map(|it| world.outcome(it)), tokens.map(|it| Ok(it as u64)));
    }
}
