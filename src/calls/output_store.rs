//! A cache of outputs and logs, bounded by age and size. Pure: the time is passed in.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::Hash;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;

/// When the store is full, it evicts the oldest entry of the user with the most bytes.
#[derive(Debug)]
pub struct OutputStore<K> {
    max_age: Duration,
    max_bytes: usize,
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
    pub fn new(max_age: Duration, max_bytes: usize) -> Self {
        Self { max_age, max_bytes, bytes: 0, by_key: HashMap::new(), users: BTreeMap::new() }
    }

    /// Stores a user's bytes, and evicts older entries if necessary.
    pub fn insert(&mut self, user: &str, key: K, bytes: Bytes, now: Instant) {
        let user: Arc<str> = user.into();
        let new = || UserOutputs { bytes: 0, order: VecDeque::new() };
        let outputs = self.users.entry(user.clone()).or_insert_with(new);
        outputs.order.push_back((now, key));
        outputs.bytes += bytes.len();
        self.bytes += bytes.len();
        if let Some((user, old)) = self.by_key.insert(key, (user, bytes)) {
            self.bytes -= old.len();
            if let Some(outputs) = self.users.get_mut(&user) {
                outputs.bytes -= old.len();
            }
        }
        self.trim(now);
    }

    pub fn get(&self, key: K) -> Option<Bytes> {
        self.by_key.get(&key).map(|(_, bytes)| bytes.clone())
    }

    /// Returns the user, key and length of every entry, oldest first.
    pub fn entries(&self) -> Vec<(Arc<str>, K, usize)> {
        let mut all: Vec<_> = self.users.values().flat_map(|outputs| &outputs.order).collect();
        all.sort_by_key(|(at, _)| *at);
        let entry =
            |key| self.by_key.get(&key).map(|(user, bytes)| (user.clone(), key, bytes.len()));
        all.into_iter().filter_map(|(_, key)| entry(*key)).collect()
    }

    /// Evicts entries that exceed the age or size limit.
    pub fn trim(&mut self, now: Instant) {
        let (max_age, by_key) = (self.max_age, &mut self.by_key);
        let is_expired = |at: Instant| now.saturating_duration_since(at) >= max_age;
        for (user, outputs) in &mut self.users {
            while outputs.order.front().is_some_and(|(at, _)| is_expired(*at)) {
                self.bytes -= outputs.evict_oldest(user, by_key);
            }
        }
        while self.bytes > self.max_bytes
            && let Some((user, outputs)) = self.users.iter_mut().max_by_key(|(_, of)| of.bytes)
        {
            self.bytes -= outputs.evict_oldest(user, by_key);
        }
        self.users.retain(|_, outputs| !outputs.order.is_empty());
    }
}

impl<K: Copy + Eq + Hash> UserOutputs<K> {
    /// Evicts the user's oldest entry and returns its size.
    fn evict_oldest(&mut self, user: &str, by_key: &mut HashMap<K, (Arc<str>, Bytes)>) -> usize {
        let Some((_, key)) = self.order.pop_front() else { return 0 };
        // Another user may have overwritten the key.
        if by_key.get(&key).is_none_or(|(owner, _)| **owner != *user) {
            return 0;
        }
        let evicted = by_key.remove(&key).map_or(0, |(_, bytes)| bytes.len());
        self.bytes -= evicted;
        evicted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_entry_is_evicted_first() {
        let (mut store, now) = (OutputStore::new(Duration::from_secs(5), 10), Instant::now());
        store.insert("a", 1, Bytes::from_static(b"123456"), now);
        store.insert("a", 2, Bytes::from_static(b"123456"), now);
        assert!(store.get(1).is_none() && store.get(2).is_some());
        store.trim(now + Duration::from_secs(5));
        assert!(store.get(2).is_none() && store.bytes == 0);
    }

    #[test]
    fn the_largest_user_is_evicted_first() {
        let (mut store, now) = (OutputStore::new(Duration::from_secs(5), 10), Instant::now());
        store.insert("few", 0, Bytes::from_static(b"12"), now);
        for key in 1..9 {
            store.insert("many", key, Bytes::from_static(b"1234"), now);
        }
        assert_eq!(store.entries().iter().map(|entry| entry.1).collect::<Vec<_>>(), [0, 7, 8]);
    }

    #[test]
    fn an_overwritten_key_belongs_to_its_new_user() {
        let (mut store, now) = (OutputStore::new(Duration::from_secs(5), 10), Instant::now());
        store.insert("a", 1, Bytes::from_static(b"1234"), now);
        store.insert("b", 1, Bytes::from_static(b"1234"), now + Duration::from_secs(1));
        store.trim(now + Duration::from_secs(5));
        assert!(store.get(1).is_some() && store.bytes == 4);
        store.trim(now + Duration::from_secs(6));
        assert!(store.get(1).is_none() && store.bytes == 0 && store.users.is_empty());
    }

    #[test]
    fn bytes_kept_again_under_a_key_count_once() {
        let (mut store, now) = (OutputStore::new(Duration::from_secs(5), 10), Instant::now());
        for _ in 0..100 {
            store.insert("a", 1, Bytes::from_static(b"12345678"), now);
        }
        assert_eq!(store.bytes, 8);
    }
}
