//! A cache of outputs and logs, bounded by age and size. Pure: the time is passed in.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::Hash;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;

/// When the store is full, it evicts the oldest entry of the user with the most bytes.
#[derive(Debug)]
pub struct OutputStore<K> {
    age: Duration,
    most: usize,
    bytes: usize,
    by_key: HashMap<K, (Arc<str>, Bytes)>,
    users: BTreeMap<Arc<str>, UserOutputs<K>>,
}

/// The entries of one user, oldest first.
#[derive(Debug)]
struct UserOutputs<K> {
    bytes: usize,
    order: VecDeque<(Instant, K)>,
}

impl<K: Copy + Eq + Hash> OutputStore<K> {
    pub fn new(age: Duration, most: usize) -> Self {
        Self { age, most, bytes: 0, by_key: HashMap::new(), users: BTreeMap::new() }
    }

    /// Stores a user's bytes, and evicts older entries if necessary.
    pub fn keep(&mut self, user: &str, key: K, bytes: Bytes, now: Instant) {
        let user: Arc<str> = user.into();
        let new = || UserOutputs { bytes: 0, order: VecDeque::new() };
        let own = self.users.entry(user.clone()).or_insert_with(new);
        own.order.push_back((now, key));
        own.bytes += bytes.len();
        self.bytes += bytes.len();
        if let Some((user, old)) = self.by_key.insert(key, (user, bytes)) {
            self.bytes -= old.len();
            if let Some(own) = self.users.get_mut(&user) {
                own.bytes -= old.len();
            }
        }
        self.trim(now);
    }

    pub fn get(&self, key: K) -> Option<Bytes> {
        self.by_key.get(&key).map(|(_, bytes)| bytes.clone())
    }

    /// Returns the user, key and length of every entry, oldest first.
    pub fn entries(&self) -> Vec<(Arc<str>, K, usize)> {
        let mut all: Vec<_> = self.users.values().flat_map(|own| &own.order).collect();
        all.sort_by_key(|(at, _)| *at);
        let entry =
            |key| self.by_key.get(&key).map(|(user, bytes)| (user.clone(), key, bytes.len()));
        all.into_iter().filter_map(|(_, key)| entry(*key)).collect()
    }

    /// Evicts entries that exceed the age or size limit.
    pub fn trim(&mut self, now: Instant) {
        let (age, by_key) = (self.age, &mut self.by_key);
        for (user, own) in &mut self.users {
            while own.order.front().is_some_and(|(at, _)| now.saturating_duration_since(*at) >= age)
            {
                self.bytes -= own.forget(user, by_key);
            }
        }
        while self.bytes > self.most
            && let Some((user, own)) = self.users.iter_mut().max_by_key(|(_, own)| own.bytes)
        {
            self.bytes -= own.forget(user, by_key);
        }
        self.users.retain(|_, own| !own.order.is_empty());
    }
}

impl<K: Copy + Eq + Hash> UserOutputs<K> {
    /// Evicts the user's oldest entry and returns its size.
    fn forget(&mut self, user: &str, by_key: &mut HashMap<K, (Arc<str>, Bytes)>) -> usize {
        let Some((_, key)) = self.order.pop_front() else { return 0 };
        // Another user may have overwritten the key.
        if by_key.get(&key).is_none_or(|(of, _)| **of != *user) {
            return 0;
        }
        let gone = by_key.remove(&key).map_or(0, |(_, bytes)| bytes.len());
        self.bytes -= gone;
        gone
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_bytes_make_room() {
        let (mut kept, now) = (OutputStore::new(Duration::from_secs(5), 10), Instant::now());
        kept.keep("a", 1, Bytes::from_static(b"123456"), now);
        kept.keep("a", 2, Bytes::from_static(b"123456"), now);
        assert!(kept.get(1).is_none() && kept.get(2).is_some());
        kept.trim(now + Duration::from_secs(5));
        assert!(kept.get(2).is_none() && kept.bytes == 0);
    }

    #[test]
    fn who_keeps_much_loses_it_before_others_do() {
        let (mut kept, now) = (OutputStore::new(Duration::from_secs(5), 10), Instant::now());
        kept.keep("few", 0, Bytes::from_static(b"12"), now);
        for key in 1..9 {
            kept.keep("many", key, Bytes::from_static(b"1234"), now);
        }
        assert_eq!(kept.entries().iter().map(|entry| entry.1).collect::<Vec<_>>(), [0, 7, 8]);
    }

    #[test]
    fn what_another_user_keeps_anew_is_that_ones() {
        let (mut kept, now) = (OutputStore::new(Duration::from_secs(5), 10), Instant::now());
        kept.keep("a", 1, Bytes::from_static(b"1234"), now);
        kept.keep("b", 1, Bytes::from_static(b"1234"), now + Duration::from_secs(1));
        kept.trim(now + Duration::from_secs(5));
        assert!(kept.get(1).is_some() && kept.bytes == 4);
        kept.trim(now + Duration::from_secs(6));
        assert!(kept.get(1).is_none() && kept.bytes == 0 && kept.users.is_empty());
    }

    #[test]
    fn bytes_kept_again_under_a_key_count_once() {
        let (mut kept, now) = (OutputStore::new(Duration::from_secs(5), 10), Instant::now());
        for _ in 0..100 {
            kept.keep("a", 1, Bytes::from_static(b"12345678"), now);
        }
        assert_eq!(kept.bytes, 8);
    }
}
