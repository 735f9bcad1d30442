//! The memory budget of the cached values on this node, with a total and a per-user limit.

use std::collections::HashMap;

use parking_lot::Mutex;

use crate::errno::Errno;

pub struct ValueCacheBudget {
    limit: u64,
    per_user: u64,
    usage: Mutex<ValueCacheUsage>,
}

#[derive(Default)]
struct ValueCacheUsage {
    total: u64,
    users: HashMap<String, u64>,
}

impl ValueCacheBudget {
    /// Both limits are in bytes.
    pub fn new(limit: u64, per_user: u64) -> Self {
        Self { limit, per_user, usage: Mutex::default() }
    }

    /// Charges bytes to a user. Fails with `FAASM_EQUOTA` above the per-user limit, and with
    /// `FAASM_ENOMEM` above the total limit.
    pub fn charge(&self, user: &str, bytes: u64) -> Result<(), Errno> {
        let mut usage = self.usage.lock();
        let own = usage.users.get(user).copied().unwrap_or_default();
        if own.checked_add(bytes).is_none_or(|own| own > self.per_user) {
            return Err(Errno::Quota);
        }
        if usage.total.checked_add(bytes).is_none_or(|total| total > self.limit) {
            return Err(Errno::NoMem);
        }
        usage.total += bytes;
        *usage.users.entry(user.to_owned()).or_default() += bytes;
        Ok(())
    }

    pub fn release(&self, user: &str, bytes: u64) {
        let mut usage = self.usage.lock();
        debug_assert!(
            bytes <= usage.users.get(user).copied().unwrap_or(0),
            "released more bytes than were charged"
        );
        usage.total = usage.total.saturating_sub(bytes);
        if let Some(own) = usage.users.get_mut(user) {
            *own = own.saturating_sub(bytes);
            if *own == 0 {
                usage.users.remove(user);
            }
        }
    }

    pub fn used(&self) -> u64 {
        self.usage.lock().total
    }

    pub fn limit(&self) -> u64 {
        self.limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn per_user_and_total_limits_are_enforced() {
        let budget = ValueCacheBudget::new(100, 60);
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
