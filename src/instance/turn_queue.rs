//! The order in which calls get the workers: max-min fair among users. Each user's turns alternate
//! between its long-running calls and its other calls, and are round-robin within each class. Pure.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Identifies a user in a [`TurnQueue`].
pub type UserSlot = u64;

#[derive(Debug, Clone, Copy)]
pub enum TurnClass {
    Short,
    LongRunning,
}

/// Hands a fixed number of permits to waiters of type `W`.
pub struct TurnQueue<W> {
    free: usize,
    turns: u64,
    /// The users who hold or await a permit.
    users: BTreeMap<UserSlot, UserTurns<W>>,
    /// The users who await one, by the permits that they hold and then by their last turn.
    order: BTreeSet<(usize, u64, UserSlot)>,
}

struct UserTurns<W> {
    held: usize,
    last_turn: u64,
    /// Indexed by [`TurnClass`].
    waiters: [VecDeque<W>; 2],
    last_class: usize,
}

impl<W> TurnQueue<W> {
    pub fn new(permits: usize) -> Self {
        Self { free: permits, turns: 0, users: BTreeMap::new(), order: BTreeSet::new() }
    }

    pub fn push(&mut self, user: UserSlot, class: TurnClass, waiter: W) {
        self.update(user, |turns| turns.waiters[class as usize].push_back(waiter));
    }

    pub fn release(&mut self, user: UserSlot) {
        self.free += 1;
        self.update(user, |turns| turns.held -= 1);
    }

    /// Returns the next waiter, whose user then holds a permit, if one is free.
    pub fn pop(&mut self) -> Option<(UserSlot, W)> {
        let (.., user) = *self.order.first()?;
        self.free = self.free.checked_sub(1)?;
        self.turns += 1;
        let turn = self.turns;
        self.update(user, |turns| {
            (turns.held, turns.last_turn) = (turns.held + 1, turn);
            if !turns.waiters[1 - turns.last_class].is_empty() {
                turns.last_class = 1 - turns.last_class;
            }
            let waiter = turns.waiters[turns.last_class].pop_front();
            Some((user, waiter.expect("an ordered user has a waiter")))
        })
    }

    fn update<T>(&mut self, user: UserSlot, change: impl FnOnce(&mut UserTurns<W>) -> T) -> T {
        // A user starts at the back, and so gains nothing by leaving and returning.
        let new = || UserTurns {
            held: 0,
            last_turn: self.turns,
            waiters: Default::default(),
            last_class: 0,
        };
        let turns = self.users.entry(user).or_insert_with(new);
        self.order.remove(&(turns.held, turns.last_turn, user));
        let result = change(turns);
        if !turns.waiters.iter().all(VecDeque::is_empty) {
            self.order.insert((turns.held, turns.last_turn, user));
        } else if turns.held == 0 {
            self.users.remove(&user);
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The percentage of all slices that each user gets, given their numbers of endless calls.
    fn shares<const USERS: usize>(workers: usize, calls: [usize; USERS]) -> [usize; USERS] {
        let mut queue = TurnQueue::new(workers);
        for (user, count) in (0..).zip(calls) {
            (0..count).for_each(|_| queue.push(user, TurnClass::LongRunning, ()));
        }
        let (mut running, mut slices) = (VecDeque::new(), [0; USERS]);
        for _ in 0..2400 {
            running.extend(std::iter::from_fn(|| queue.pop()));
            let (user, ()) = running.pop_front().unwrap();
            slices[user as usize] += 1;
            queue.push(user, TurnClass::LongRunning, ());
            queue.release(user);
        }
        slices.map(|count| count / 24)
    }

    #[test]
    fn two_calls_get_half_of_the_workers_beside_a_hundred_of_another_user() {
        for workers in 1..=4 {
            for share in [shares(workers, [2, 100])[0], shares(workers, [100, 2])[1]] {
                assert!((48..=52).contains(&share), "{share} % of {workers} workers");
            }
        }
    }

    #[test]
    fn a_users_short_and_long_calls_alternate() {
        let mut queue = TurnQueue::new(5);
        (1..=3).for_each(|call| queue.push(0, TurnClass::LongRunning, call));
        (4..=5).for_each(|call| queue.push(0, TurnClass::Short, call));
        assert_eq!([(); 5].map(|()| queue.pop().unwrap().1), [1, 4, 2, 5, 3]);
    }

    #[test]
    fn users_take_turns_if_they_outnumber_the_workers() {
        assert_eq!(shares(2, [1, 10, 100]), [33; 3]);
    }

    #[test]
    fn workers_that_a_user_cannot_use_go_to_others() {
        assert_eq!(shares(8, [2, 100]), [25, 75]);
    }
}
