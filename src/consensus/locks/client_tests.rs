use super::*;
use crate::id::{Incarnation, NodeId};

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
    room: Option<usize>,
}

impl LockClientFixture {
    fn ask(&mut self, ask: LockRequest) {
        self.client.ask(ask, Some(SESSION));
    }

    fn lock(&mut self, ticket: u64, name: &str) {
        self.ask(LockRequest::Lock { ticket, call: CALL, key: key(name), mode: LockMode::Write });
    }

    fn unlock(&mut self, name: &str) {
        self.ask(LockRequest::Unlock { call: CALL, key: key(name), mode: LockMode::Write });
    }

    /// What is proposed now, with its numbers.
    fn proposed(&mut self) -> Vec<(u64, LockCommand)> {
        let mut proposed = Vec::new();
        let (number, room) = (&mut self.number, &mut self.room);
        self.client.pump(Some(SESSION), |command| {
            if let Some(room) = room {
                *room = room.checked_sub(1)?;
            }
            *number += 1;
            proposed.push((*number, command));
            Some(*number)
        });
        proposed
    }

    fn settle(&mut self, number: u64, answer: LockAnswer) {
        assert!(self.client.settled(number, &lock(answer), |_| 7));
    }

    fn told(&mut self) -> Vec<LockNews> {
        self.client.take_told()
    }

    /// A fixture whose call holds a lock, acquired with ticket 1.
    fn holding(name: &str) -> Self {
        let mut world = Self::default();
        world.lock(1, name);
        world.proposed();
        world.settle(1, LockAnswer::Granted(10));
        assert_eq!(world.told(), [answer(1, name, Ok(LockGrant { token: 10, epoch: 7 }))]);
        world
    }
}

fn answer(ticket: u64, name: &str, result: Result<LockGrant, LockError>) -> LockNews {
    LockNews::Answer { ticket, call: CALL, key: key(name), mode: LockMode::Write, result }
}

fn acquire(name: &str) -> LockCommand {
    LockCommand::Acquire { key: key(name), mode: LockMode::Write, holder: holder() }
}

fn release(name: &str) -> LockCommand {
    LockCommand::Release { key: key(name), mode: LockMode::Write, holder: holder() }
}

fn give_up(name: &str) -> LockCommand {
    LockCommand::GiveUp { key: key(name), holder: holder() }
}

#[test]
fn a_release_holds_nothing_up_and_a_refusal_behind_it_is_tried_again() {
    let mut world = LockClientFixture::holding("k");
    world.unlock("k");
    world.lock(2, "k");
    assert_eq!(world.proposed(), [(2, release("k")), (3, acquire("k"))]);
    // The acquisition overtook the release.
    world.settle(3, LockAnswer::Deadlock);
    assert_eq!(world.proposed(), []);
    world.settle(2, LockAnswer::Granted(10));
    assert_eq!(world.proposed(), [(4, acquire("k"))]);
    assert_eq!(world.told(), []);
    world.settle(4, LockAnswer::Deadlock);
    assert_eq!(world.told(), [answer(2, "k", Err(LockError::Deadlock))]);
}

#[test]
fn a_request_that_is_given_up_is_withdrawn_behind_it() {
    let mut world = LockClientFixture::default();
    world.lock(1, "k");
    assert_eq!(world.proposed(), [(1, acquire("k"))]);
    world.ask(LockRequest::GiveUp { ticket: 1, call: CALL });
    world.lock(2, "k");
    assert_eq!(world.proposed(), [], "the proposals could be reordered");
    world.settle(1, LockAnswer::Granted(10));
    assert_eq!(world.proposed(), [(2, give_up("k"))]);
    world.settle(2, LockAnswer::Queued);
    assert_eq!(world.proposed(), [(3, acquire("k"))]);
    assert_eq!(world.told(), []);
}

#[test]
fn who_will_not_stand_in_line_takes_a_free_lock_and_leaves_the_line_of_another() {
    let late = LockRequest::Late { ticket: 1, call: CALL };
    let mut world = LockClientFixture::default();
    world.lock(1, "k");
    world.ask(late.clone());
    assert_eq!(world.proposed(), [(1, acquire("k"))], "the lock may still be free");
    world.settle(1, LockAnswer::Granted(10));
    assert_eq!(world.told(), [answer(1, "k", Ok(LockGrant { token: 10, epoch: 7 }))]);

    // The deadline may pass before or after the request is queued.
    for before in [true, false] {
        let mut world = LockClientFixture::default();
        world.lock(1, "k");
        world.proposed();
        if before {
            world.ask(late.clone());
        }
        world.settle(1, LockAnswer::Queued);
        if !before {
            assert_eq!(world.told(), [LockNews::Queued(CALL)]);
            world.ask(late.clone());
        }
        assert_eq!(world.told(), [answer(1, "k", Err(LockError::TimedOut))]);
        assert_eq!(world.proposed(), [(2, give_up("k"))]);
    }
}

#[test]
fn what_was_held_before_is_not_given_up_with_a_request_that_was_refused() {
    let mut world = LockClientFixture::holding("k");
    world.lock(2, "k");
    assert_eq!(world.proposed(), [(2, acquire("k"))]);
    world.ask(LockRequest::GiveUp { ticket: 2, call: CALL });
    world.settle(2, LockAnswer::Deadlock);
    assert_eq!(world.proposed(), []);
    world.unlock("k");
    assert_eq!(world.proposed(), [(3, release("k"))]);
}

#[test]
fn a_grant_that_nobody_takes_is_released() {
    let mut world = LockClientFixture::holding("k");
    world.ask(LockRequest::GiveUp { ticket: 1, call: CALL });
    assert_eq!(world.proposed(), [(2, release("k"))]);
    let ended = LockNews::Ended { call: CALL, key: key("k"), mode: LockMode::Write };
    assert_eq!(world.told(), [ended]);
}

#[test]
fn the_end_comes_behind_all_else_and_is_told_once_all_is_released() {
    let mut world = LockClientFixture::holding("a");
    world.lock(2, "b");
    world.proposed();
    world.lock(3, "c");
    assert_eq!(world.told(), [answer(3, "c", Err(LockError::Deadlock))], "one at a time");
    world.ask(LockRequest::End { ticket: 4, call: CALL });
    assert_eq!(world.proposed(), []);
    world.settle(2, LockAnswer::Queued);
    assert_eq!(world.proposed(), [(3, LockCommand::End { holders: vec![holder()] })]);
    assert_eq!(world.told(), []);
    assert!(world.client.settled(3, &CommandResponse::Done, |_| 7));
    let ended = LockNews::Ended { call: CALL, key: key("a"), mode: LockMode::Write };
    assert_eq!(world.told(), [ended, LockNews::Done(4)]);
    world.proposed();
    assert!(world.client.callers.is_empty());
    // With nothing left it only waits for the release.
    let mut world = LockClientFixture::holding("a");
    world.unlock("a");
    world.ask(LockRequest::End { ticket: 2, call: CALL });
    assert_eq!(world.proposed(), [(2, release("a"))]);
    assert_eq!(world.told(), []);
    world.settle(2, LockAnswer::Granted(10));
    assert_eq!(world.proposed(), []);
    assert_eq!(world.told(), [LockNews::Done(2)]);
    assert!(world.client.callers.is_empty());
}

#[test]
fn with_the_session_all_is_lost_and_everybody_is_told() {
    let mut world = LockClientFixture::holding("a");
    world.lock(2, "b");
    world.proposed();
    world.ask(LockRequest::Await { call: CallId(2), children: vec![CALL] });
    world.proposed();
    world.ask(LockRequest::Resume { ticket: 3, call: CallId(2) });
    world.ask(LockRequest::Lock {
        ticket: 6,
        call: CallId(3),
        key: key("c"),
        mode: LockMode::Read,
    });
    world.ask(LockRequest::End { ticket: 7, call: CallId(4) });
    world.proposed();
    world.ask(LockRequest::End { ticket: 8, call: CallId(3) });
    world.client.session_over();
    let ended = LockNews::Ended { call: CALL, key: key("a"), mode: LockMode::Write };
    let lost = answer(2, "b", Err(LockError::Lost));
    let done = [LockNews::Done(7), ended, lost, LockNews::Done(3), LockNews::Done(8)];
    assert_eq!(world.told(), done);
    world.settle(2, LockAnswer::Granted(1));
    assert_eq!(world.told(), [], "too late");
    world.client.ask(LockRequest::End { ticket: 4, call: CALL }, None);
    world.client.ask(
        LockRequest::Lock { ticket: 5, call: CALL, key: key("b"), mode: LockMode::Write },
        None,
    );
    assert_eq!(world.told(), [LockNews::Done(4), answer(5, "b", Err(LockError::Lost))]);
}

#[test]
fn a_wait_that_was_not_made_known_yet_is_taken_back_for_nothing() {
    let mut world = LockClientFixture::default();
    world.ask(LockRequest::Await { call: CALL, children: vec![CallId(2)] });
    world.ask(LockRequest::Resume { ticket: 1, call: CALL });
    assert_eq!(world.proposed(), []);
    assert_eq!(world.told(), [LockNews::Done(1)]);
    world.ask(LockRequest::Await { call: CALL, children: vec![CallId(2)] });
    assert_eq!(world.proposed().len(), 1);
    world.ask(LockRequest::Resume { ticket: 2, call: CALL });
    assert_eq!(world.proposed(), [], "it could overtake the await");
    world.settle(1, LockAnswer::Queued);
    let back = LockCommand::Await { holder: holder(), child: None };
    assert_eq!(world.proposed(), [(2, back)]);
    world.settle(2, LockAnswer::Queued);
    assert_eq!(world.told(), [LockNews::Done(2)]);
    world.proposed();
    assert!(world.client.callers.is_empty());
}

#[test]
fn what_finds_no_room_is_proposed_when_there_is() {
    let mut world = LockClientFixture { room: Some(0), ..LockClientFixture::default() };
    world.lock(1, "k");
    assert_eq!(world.proposed(), []);
    world.room = None;
    assert_eq!(world.proposed(), [(1, acquire("k"))]);
    let mut world = LockClientFixture::default();
    for call in 0..MAX_CALLERS as u128 + 1 {
        let (ticket, mode) = (call as u64, LockMode::Read);
        world.ask(LockRequest::Lock { ticket, call: CallId(call), key: key("k"), mode });
    }
    assert_eq!(world.proposed().len(), MAX_FLYING);
    let full =
        |told: &LockNews| matches!(told, LockNews::Answer { result: Err(LockError::Full), .. });
    let told = world.told();
    assert!(told.len() == 1 && full(&told[0]), "{told:?}");
}

#[test]
fn after_a_snapshot_what_came_of_requests_is_read_from_the_state() {
    let mut world = LockClientFixture::default();
    world.lock(1, "k");
    world.proposed();
    world.settle(1, LockAnswer::Queued);
    assert_eq!(world.told(), [LockNews::Queued(CALL)]);
    let mut locks = LockTable::default();
    locks.acquire(30, key("k"), LockMode::Write, holder(), &mut vec![]);
    let earlier = LockOwner { call: CallId(9), session: SESSION };
    locks.acquire(31, key("x"), LockMode::Write, earlier, &mut vec![]);
    world.client.reconcile(&locks, Some(SESSION), |_| 7);
    assert_eq!(world.told(), [answer(1, "k", Ok(LockGrant { token: 30, epoch: 7 }))]);
    // What an earlier driver took is released with its call.
    world.ask(LockRequest::End { ticket: 2, call: CallId(9) });
    assert_eq!(world.proposed(), [(2, LockCommand::End { holders: vec![earlier] })]);
    // A request that is neither held nor queued was rejected.
    let mut world = LockClientFixture::default();
    world.lock(1, "k");
    world.proposed();
    world.settle(1, LockAnswer::Queued);
    world.told();
    world.client.reconcile(&LockTable::default(), Some(SESSION), |_| 7);
    assert_eq!(world.told(), [answer(1, "k", Err(LockError::Deadlock))]);
}
