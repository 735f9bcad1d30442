//! Detects that several users compete for the workers. Their calls then take turns even if they are
//! short or block often, since a user with many such calls would otherwise take the node. Pure.

use std::collections::HashMap;

use faasm_types::id::Name;

/// A user competes for one or two periods of this many ticks after using up a time slice.
const ACTIVE_TICKS: u32 = 250;
/// A user whose slices end further apart than this takes too little to be worth a delay.
const BUSY_TICKS: u32 = 8;

#[derive(Default)]
pub struct UserContention {
    /// The tick at which each user last used up a slice.
    last_slices: HashMap<Name, u32>,
    pruned_at: u32,
}

impl UserContention {
    /// Returns whether the call must wait for a turn. Ticks must not go backwards, but may wrap.
    pub fn on_slice_end(&mut self, user: &Name, now: u32) -> bool {
        if now.wrapping_sub(self.pruned_at) >= ACTIVE_TICKS {
            self.last_slices.retain(|_, tick| now.wrapping_sub(*tick) < ACTIVE_TICKS);
            self.pruned_at = now;
        }
        let Some(last) = self.last_slices.get_mut(user) else {
            self.last_slices.insert(user.clone(), now);
            return false;
        };
        now.wrapping_sub(std::mem::replace(last, now)) <= BUSY_TICKS && self.last_slices.len() > 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_busy_user_takes_turns_and_only_beside_another() {
        let [alice, bob] = ["alice", "bob"].map(|name| Name::new(name).unwrap());
        let mut contention = UserContention::default();
        let mut takes_turn = |user, tick| contention.on_slice_end(user, tick);
        assert!(!takes_turn(&alice, 1) && !takes_turn(&alice, 2));
        assert!(!takes_turn(&bob, 3) && takes_turn(&alice, 4));
        assert!(!takes_turn(&bob, 100) && takes_turn(&bob, 101));
        assert!(!takes_turn(&bob, 1000) && !takes_turn(&bob, 1001));
    }
}
