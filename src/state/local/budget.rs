//! The memory budget of the cached values on this node, with a total and a per-user limit.

use std::collections::HashMap;
use std::sync::Arc;

use faasm_types::errno::Errno;
use faasm_util::budget::ByteBudget;
use parking_lot::Mutex;

pub struct ValueCacheBudget {
    pub total: Arc<ByteBudget>,
    per_user: u64,
    users: Mutex<HashMap<String, u64>>,
}

impl ValueCacheBudget {
    /// `per_user` is in bytes.
    pub fn new(total: Arc<ByteBudget>, per_user: u64) -> Self {
        Self { total, per_user, users: Mutex::default() }
    }

    /// Charges bytes to a user. Fails with `FAASM_EQUOTA` above the per-user limit, and with
    /// `FAASM_ENOMEM` above the total limit.
    pub fn charge(&self, user: &str, bytes: u64) -> Result<(), Errno> {
        let mut users = self.users.lock();
        let own = users.get(user).copied().unwrap_or_default();
        if own.checked_add(bytes).is_none_or(|own| own > self.per_user) {
            return Err(Errno::Quota);
        }
        if !self.total.try_acquire(bytes) {
            return Err(Errno::NoMem);
        }
        *users.entry(user.to_owned()).or_default() += bytes;
        Ok(())
    }

    pub fn release(&self, user: &str, bytes: u64) {
        let mut users = self.users.lock();
        debug_assert!(
            bytes <= users.get(user).copied().unwrap_or(0),
            "released more bytes than were charged"
        );
        self.total.release(bytes);
        if let Some(own) = users.get_mut(user) {
            *own = own.saturating_sub(bytes);
            if *own == 0 {
                users.remove(user);
            }
        }
    }

    pub fn used(&self) -> u64 {
        self.total.used()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn per_user_and_total_limits_are_enforced() {
        let budget = ValueCacheBudget::new(ByteBudget::new(100), 60);
        assert_eq!(budget.charge("a", 61), Err(Errno::Quota));
        assert_eq!(budget.charge("a", 60), Ok(()));
        assert_eq!(budget.charge("a", 1), Err(Errno::Quota));
        assert_eq!(budget.charge("b", 41), Err(Errno::NoMem));
        assert_eq!(budget.charge("b", 40), Ok(()));
        budget.release("a", 60);
        assert_eq!((budget.used(), budget.charge("b", 20)), (40, Ok(())));
        assert_eq!(budget.charge("a", u64::MAX), Err(Errno::Quota));
    }
}
