//! The order in which long-running calls get the workers: max-min fair among users, and round-robin
//! among the calls of each. Pure.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Identifies a user in a [`TurnQueue`].
pub type UserSlot = u64;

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
    waiters: VecDeque<W>,
}

impl<W> TurnQueue<W> {
    pub fn new(permits: usize) -> Self {
        Self { free: permits, turns: 0, users: BTreeMap::new(), order: BTreeSet::new() }
    }

    pub fn push(&mut self, user: UserSlot, waiter: W) {
        self.update(user, |turns| turns.waiters.push_back(waiter));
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
            Some((user, turns.waiters.pop_front().expect("an ordered user has a waiter")))
        })
    }

    fn update<T>(&mut self, user: UserSlot, change: impl FnOnce(&mut UserTurns<W>) -> T) -> T {
        // A user starts at the back, and so gains nothing by leaving and returning.
        let new = || UserTurns { held: 0, last_turn: self.turns, waiters: VecDeque::new() };
        let turns = self.users.entry(user).or_insert_with(new);
        self.order.remove(&(turns.held, turns.last_turn, user));
        let result = change(turns);
        if !turns.waiters.is_empty() {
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
            (0..count).for_each(|_| queue.push(user, ()));
        }
        let (mut running, mut slices) = (VecDeque::new(), [0; USERS]);
        for _ in 0..2400 {
            running.extend(std::iter::from_fn(|| queue.pop()));
            let (user, ()) = running.pop_front().unwrap();
            slices[user as usize] += 1;
            queue.push(user, ());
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
    fn users_take_turns_if_they_outnumber_the_workers() {
        assert_eq!(shares(2, [1, 10, 100]), [33; 3]);
    }

    #[test]
    fn workers_that_a_user_cannot_use_go_to_others() {
        assert_eq!(shares(8, [2, 100]), [25, 75]);
    }
}
