//! Fair sharing of limited kernel resources among the users of a node.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// Shares out memory mappings or file descriptors, which the kernel limits per process. A user gets
/// another permit only while holding fewer than are free, which leaves some for the next user: the
/// first can get half of them, and the second half of the rest.
pub struct MappingQuota {
    taken: Mutex<QuotaUse>,
}

#[derive(Default)]
struct QuotaUse {
    most: usize,
    all: usize,
    users: HashMap<Box<str>, usize>,
}

/// One unit of a [`MappingQuota`], released on drop.
pub struct MappingPermit {
    places: Arc<MappingQuota>,
    user: Box<str>,
}

impl MappingQuota {
    pub fn new(most: usize) -> Arc<Self> {
        Arc::new(Self { taken: Mutex::new(QuotaUse { most, ..QuotaUse::default() }) })
    }

    /// Lowers the total limit. Returns `false` and changes nothing if more permits are in use.
    pub fn shrink(&self, most: usize) -> bool {
        let mut taken = self.taken.lock();
        if taken.all <= most {
            taken.most = taken.most.min(most);
        }
        taken.all <= most
    }

    /// Whether the user holds as many permits as any single user can get.
    pub fn has_most(&self, user: &str) -> bool {
        let taken = self.taken.lock();
        taken.users.get(user).is_some_and(|own| *own >= taken.most / 2)
    }

    /// Returns `None` if the user already holds a fair share.
    pub fn take(self: &Arc<Self>, user: &str) -> Option<MappingPermit> {
        let mut taken = self.taken.lock();
        let own = taken.users.get(user).copied().unwrap_or_default();
        if own >= taken.most - taken.all {
            return None;
        }
        taken.all += 1;
        taken.users.insert(user.into(), own + 1);
        Some(MappingPermit { places: self.clone(), user: user.into() })
    }
}

impl Drop for MappingPermit {
    fn drop(&mut self) {
        let mut taken = self.places.taken.lock();
        taken.all -= 1;
        if let Some(own) = taken.users.get_mut(&self.user) {
            *own -= 1;
            if *own == 0 {
                taken.users.remove(&self.user);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(places: &Arc<MappingQuota>, user: &str) -> Vec<MappingPermit> {
        std::iter::from_fn(|| places.take(user)).collect()
    }

    #[test]
    fn no_user_can_take_what_all_have() {
        let places = MappingQuota::new(1_000);
        let alice = fill(&places, "alice");
        let bob = fill(&places, "bob");
        let carol = fill(&places, "carol");
        assert_eq!((alice.len(), bob.len(), carol.len()), (500, 250, 125));
        assert_eq!(fill(&places, "alice").len(), 0);
    }

    #[test]
    fn what_was_given_back_is_there_for_others() {
        let places = MappingQuota::new(1_000);
        drop(fill(&places, "alice"));
        assert_eq!(fill(&places, "bob").len(), 500);
        assert!(places.taken.lock().users.is_empty());
    }

    #[test]
    fn fewer_are_left_when_others_need_what_they_take() {
        let places = MappingQuota::new(1_000);
        let taken = fill(&places, "alice");
        assert!(!places.shrink(499), "they are taken");
        assert!(places.shrink(600));
        assert_eq!(fill(&places, "bob").len(), 50);
        drop(taken);
        assert_eq!(fill(&places, "bob").len(), 300);
    }

    #[test]
    fn where_the_kernel_allows_none_there_is_none() {
        assert_eq!(fill(&MappingQuota::new(0), "alice").len(), 0);
    }
}
