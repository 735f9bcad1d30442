use faasm_types::id::{Incarnation, NodeId};

use super::*;

const SESSION: SessionId = SessionId { node: NodeId(1), incarnation: Incarnation(1), opened: 5 };
const CALL: CallId = CallId(1);

fn key(name: &str) -> StateKey {
    StateKey { user: "alice".into(), key: name.into() }
}

fn holder() -> LockOwner {
    LockOwner { call: CALL, session: SESSION }
}

/// A client whose proposals are numbered in order. `capacity` limits how many more are accepted.
#[derive(Default)]
struct LockClientFixture {
    client: LockClient,
    number: u64,
    capacity: Option<usize>,
}

impl LockClientFixture {
    fn submit(&mut self, request: LockRequest) {
        self.client.submit(request, Some(SESSION));
    }

    fn lock(&mut self, ticket: u64, name: &str) {
        self.submit(LockRequest::Lock {
            ticket,
            call: CALL,
            key: key(name),
            mode: LockMode::Write,
        });
    }

    fn unlock(&mut self, name: &str) {
        self.submit(LockRequest::Unlock { call: CALL, key: key(name), mode: LockMode::Write });
    }

    /// What is proposed now, with its numbers.
    fn proposed(&mut self) -> Vec<(u64, LockCommand)> {
        let mut proposed = Vec::new();
        let (number, capacity) = (&mut self.number, &mut self.capacity);
        self.client.propose_ready(Some(SESSION), |command| {
            if let Some(capacity) = capacity {
                *capacity = capacity.checked_sub(1)?;
            }
            *number += 1;
            proposed.push((*number, command));
            Some(*number)
        });
        proposed
    }

    fn settle(&mut self, number: u64, answer: LockResponse) {
        assert!(self.client.on_response(number, &lock_response(answer), |_| 7));
    }

    fn events(&mut self) -> Vec<LockEvent> {
        self.client.take_events()
    }

    /// A fixture whose call holds a lock, acquired with ticket 1.
    fn holding(name: &str) -> Self {
        let mut world = Self::default();
        world.lock(1, name);
        world.proposed();
        world.settle(1, LockResponse::Granted(10));
        assert_eq!(world.events(), [response(1, name, Ok(LockGrant { token: 10, epoch: 7 }))]);
        world
    }
}

fn response(ticket: u64, name: &str, result: Result<LockGrant, LockError>) -> LockEvent {
    LockEvent::Response { ticket, call: CALL, key: key(name), mode: LockMode::Write, result }
}

fn acquire(name: &str) -> LockCommand {
    LockCommand::Acquire { key: key(name), mode: LockMode::Write, holder: holder() }
}

fn release(name: &str) -> LockCommand {
    LockCommand::Release { key: key(name), mode: LockMode::Write, holder: holder() }
}

fn withdraw(name: &str) -> LockCommand {
    LockCommand::Withdraw { key: key(name), holder: holder() }
}

#[test]
fn an_acquisition_that_overtakes_a_release_is_retried() {
    let mut world = LockClientFixture::holding("k");
    world.unlock("k");
    world.lock(2, "k");
    assert_eq!(world.proposed(), [(2, release("k")), (3, acquire("k"))]);
    // The acquisition overtook the release.
    world.settle(3, LockResponse::Deadlock);
    assert_eq!(world.proposed(), []);
    world.settle(2, LockResponse::Granted(10));
    assert_eq!(world.proposed(), [(4, acquire("k"))]);
    assert_eq!(world.events(), []);
    world.settle(4, LockResponse::Deadlock);
    assert_eq!(world.events(), [response(2, "k", Err(LockError::Deadlock))]);
}

#[test]
fn a_withdrawal_waits_for_its_acquisition() {
    let mut world = LockClientFixture::default();
    world.lock(1, "k");
    assert_eq!(world.proposed(), [(1, acquire("k"))]);
    world.submit(LockRequest::Withdraw { ticket: 1, call: CALL });
    world.lock(2, "k");
    assert_eq!(world.proposed(), [], "the proposals could be reordered");
    world.settle(1, LockResponse::Granted(10));
    assert_eq!(world.proposed(), [(2, withdraw("k"))]);
    world.settle(2, LockResponse::Queued);
    assert_eq!(world.proposed(), [(3, acquire("k"))]);
    assert_eq!(world.events(), []);
}

#[test]
fn an_expired_request_takes_a_free_lock_but_does_not_queue() {
    let late = LockRequest::Expire { ticket: 1, call: CALL };
    let mut world = LockClientFixture::default();
    world.lock(1, "k");
    world.submit(late.clone());
    assert_eq!(world.proposed(), [(1, acquire("k"))], "the lock may still be free");
    world.settle(1, LockResponse::Granted(10));
    assert_eq!(world.events(), [response(1, "k", Ok(LockGrant { token: 10, epoch: 7 }))]);

    // The deadline may pass before or after the request is queued.
    for before in [true, false] {
        let mut world = LockClientFixture::default();
        world.lock(1, "k");
        world.proposed();
        if before {
            world.submit(late.clone());
        }
        world.settle(1, LockResponse::Queued);
        if !before {
            assert_eq!(world.events(), [LockEvent::Queued(CALL)]);
            world.submit(late.clone());
        }
        assert_eq!(world.events(), [response(1, "k", Err(LockError::TimedOut))]);
        assert_eq!(world.proposed(), [(2, withdraw("k"))]);
    }
}

#[test]
fn withdrawing_a_rejected_request_keeps_the_held_lock() {
    let mut world = LockClientFixture::holding("k");
    world.lock(2, "k");
    assert_eq!(world.proposed(), [(2, acquire("k"))]);
    world.submit(LockRequest::Withdraw { ticket: 2, call: CALL });
    world.settle(2, LockResponse::Deadlock);
    assert_eq!(world.proposed(), []);
    world.unlock("k");
    assert_eq!(world.proposed(), [(3, release("k"))]);
}

#[test]
fn a_withdrawn_grant_is_released() {
    let mut world = LockClientFixture::holding("k");
    world.submit(LockRequest::Withdraw { ticket: 1, call: CALL });
    assert_eq!(world.proposed(), [(2, release("k"))]);
    let ended = LockEvent::Revoked { call: CALL, key: key("k"), mode: LockMode::Write };
    assert_eq!(world.events(), [ended]);
}

#[test]
fn end_is_proposed_last_and_completes_after_all_releases() {
    let mut world = LockClientFixture::holding("a");
    world.lock(2, "b");
    world.proposed();
    world.lock(3, "c");
    assert_eq!(world.events(), [response(3, "c", Err(LockError::Deadlock))], "one at a time");
    world.submit(LockRequest::End { ticket: 4, call: CALL });
    assert_eq!(world.proposed(), []);
    world.settle(2, LockResponse::Queued);
    assert_eq!(world.proposed(), [(3, LockCommand::End { holders: vec![holder()] })]);
    assert_eq!(world.events(), []);
    assert!(world.client.on_response(3, &CommandResponse::Done, |_| 7));
    let ended = LockEvent::Revoked { call: CALL, key: key("a"), mode: LockMode::Write };
    assert_eq!(world.events(), [ended, LockEvent::Done(4)]);
    world.proposed();
    assert!(world.client.callers.is_empty());
    // With nothing left it only waits for the release.
    let mut world = LockClientFixture::holding("a");
    world.unlock("a");
    world.submit(LockRequest::End { ticket: 2, call: CALL });
    assert_eq!(world.proposed(), [(2, release("a"))]);
    assert_eq!(world.events(), []);
    world.settle(2, LockResponse::Granted(10));
    assert_eq!(world.proposed(), []);
    assert_eq!(world.events(), [LockEvent::Done(2)]);
    assert!(world.client.callers.is_empty());
}

#[test]
fn a_second_end_keeps_an_unproposed_first_one() {
    let mut world = LockClientFixture::holding("a");
    world.submit(LockRequest::End { ticket: 2, call: CALL });
    world.submit(LockRequest::End { ticket: 3, call: CALL });
    assert_eq!(world.proposed(), [(2, LockCommand::End { holders: vec![holder()] })]);
    assert!(world.client.on_response(2, &CommandResponse::Done, |_| 7));
    assert_eq!(world.proposed(), []);
    let revoked = LockEvent::Revoked { call: CALL, key: key("a"), mode: LockMode::Write };
    assert_eq!(world.events(), [revoked, LockEvent::Done(2), LockEvent::Done(3)]);
    assert!(world.client.callers.is_empty());
}

#[test]
fn the_end_of_the_session_resolves_every_request() {
    let mut world = LockClientFixture::holding("a");
    world.lock(2, "b");
    world.proposed();
    world.submit(LockRequest::Await { call: CallId(2), children: vec![CALL] });
    world.proposed();
    world.submit(LockRequest::Resume { ticket: 3, call: CallId(2) });
    world.submit(LockRequest::Lock {
        ticket: 6,
        call: CallId(3),
        key: key("c"),
        mode: LockMode::Read,
    });
    world.submit(LockRequest::End { ticket: 7, call: CallId(4) });
    world.proposed();
    world.submit(LockRequest::End { ticket: 8, call: CallId(3) });
    world.client.on_session_end();
    let ended = LockEvent::Revoked { call: CALL, key: key("a"), mode: LockMode::Write };
    let lost = response(2, "b", Err(LockError::Lost));
    let done = [LockEvent::Done(7), ended, lost, LockEvent::Done(3), LockEvent::Done(8)];
    assert_eq!(world.events(), done);
    world.settle(2, LockResponse::Granted(1));
    assert_eq!(world.events(), [], "too late");
    world.client.submit(LockRequest::End { ticket: 4, call: CALL }, None);
    world.client.submit(
        LockRequest::Lock { ticket: 5, call: CALL, key: key("b"), mode: LockMode::Write },
        None,
    );
    assert_eq!(world.events(), [LockEvent::Done(4), response(5, "b", Err(LockError::Lost))]);
}

#[test]
fn an_unproposed_await_is_withdrawn_without_a_proposal() {
    let mut world = LockClientFixture::default();
    world.submit(LockRequest::Await { call: CALL, children: vec![CallId(2)] });
    world.submit(LockRequest::Resume { ticket: 1, call: CALL });
    assert_eq!(world.proposed(), []);
    assert_eq!(world.events(), [LockEvent::Done(1)]);
    world.submit(LockRequest::Await { call: CALL, children: vec![CallId(2)] });
    assert_eq!(world.proposed().len(), 1);
    world.submit(LockRequest::Resume { ticket: 2, call: CALL });
    assert_eq!(world.proposed(), [], "it could overtake the await");
    world.settle(1, LockResponse::Queued);
    let back = LockCommand::Await { holder: holder(), child: None };
    assert_eq!(world.proposed(), [(2, back)]);
    world.settle(2, LockResponse::Queued);
    assert_eq!(world.events(), [LockEvent::Done(2)]);
    world.proposed();
    assert!(world.client.callers.is_empty());
}

#[test]
fn proposals_wait_for_capacity() {
    let mut world = LockClientFixture { capacity: Some(0), ..LockClientFixture::default() };
    world.lock(1, "k");
    assert_eq!(world.proposed(), []);
    world.capacity = None;
    assert_eq!(world.proposed(), [(1, acquire("k"))]);
    let mut world = LockClientFixture::default();
    for call in 0..MAX_CALLERS as u128 + 1 {
        let (ticket, mode) = (call as u64, LockMode::Read);
        world.submit(LockRequest::Lock { ticket, call: CallId(call), key: key("k"), mode });
    }
    assert_eq!(world.proposed().len(), MAX_IN_FLIGHT_PROPOSALS);
    let full = |events: &LockEvent| {
        matches!(events, LockEvent::Response { result: Err(LockError::Full), .. })
    };
    let events = world.events();
    assert!(events.len() == 1 && full(&events[0]), "{events:?}");
}

#[test]
fn outcomes_are_recovered_from_a_snapshot() {
    let mut world = LockClientFixture::default();
    world.lock(1, "k");
    world.proposed();
    world.settle(1, LockResponse::Queued);
    assert_eq!(world.events(), [LockEvent::Queued(CALL)]);
    let mut locks = LockTable::default();
    locks.acquire(30, key("k"), LockMode::Write, holder(), &mut vec![]);
    let earlier = LockOwner { call: CallId(9), session: SESSION };
    locks.acquire(31, key("x"), LockMode::Write, earlier, &mut vec![]);
    world.client.reconcile(&locks, Some(SESSION), |_| 7);
    assert_eq!(world.events(), [response(1, "k", Ok(LockGrant { token: 30, epoch: 7 }))]);
    // What an earlier driver took is released with its call.
    world.submit(LockRequest::End { ticket: 2, call: CallId(9) });
    assert_eq!(world.proposed(), [(2, LockCommand::End { holders: vec![earlier] })]);
    // A request that is neither held nor queued was rejected.
    let mut world = LockClientFixture::default();
    world.lock(1, "k");
    world.proposed();
    world.settle(1, LockResponse::Queued);
    world.events();
    world.client.reconcile(&LockTable::default(), Some(SESSION), |_| 7);
    assert_eq!(world.events(), [response(1, "k", Err(LockError::Deadlock))]);
}
