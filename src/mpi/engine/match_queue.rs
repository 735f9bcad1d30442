//! FIFO queues by key, stored as doubly linked lists in one slab. Access to the head of a queue and
//! removal by slot take constant time, and no queue needs an allocation of its own.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hash, Hasher};

/// The null link.
const NONE: u32 = u32::MAX;
/// A slab with more slots than this is released when it becomes empty.
const MAX_IDLE_SLOTS: usize = 256;

/// A fast hash for a few integers. It need not resist collisions, because the ranks that choose the
/// keys can slow down only their own job.
#[derive(Debug, Default)]
struct KeyHasher(u64);

impl Hasher for KeyHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64(u64::from(*byte)));
    }

    fn write_u64(&mut self, value: u64) {
        let mixed = (self.0 ^ value).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.0 = mixed ^ (mixed >> 29);
    }

    fn write_u32(&mut self, value: u32) {
        self.write_u64(u64::from(value));
    }

    fn write_i32(&mut self, value: i32) {
        self.write_u64(u64::from(value.cast_unsigned()));
    }

    fn write_isize(&mut self, value: isize) {
        self.write_u64(value.cast_unsigned() as u64);
    }

    fn finish(&self) -> u64 {
        self.0.wrapping_mul(0xd6e8_feb8_6659_fd93)
    }
}

#[derive(Debug, Clone, Copy)]
struct QueueEnds {
    first: u32,
    last: u32,
}

#[derive(Debug)]
struct QueueSlot<K, V> {
    prev: u32,
    next: u32,
    /// The key, the sequence number and the value, or `None` if the slot is free.
    entry: Option<(K, u64, V)>,
}

#[derive(Debug)]
pub struct MatchQueue<K, V> {
    ends: HashMap<K, QueueEnds, BuildHasherDefault<KeyHasher>>,
    slots: Vec<QueueSlot<K, V>>,
    free: Vec<u32>,
}

impl<K, V> Default for MatchQueue<K, V> {
    fn default() -> Self {
        Self { ends: HashMap::default(), slots: Vec::new(), free: Vec::new() }
    }
}

impl<K: Copy + Eq + Hash, V> MatchQueue<K, V> {
    /// Returns the number of elements in all queues.
    pub fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Appends a value to a key's queue and returns its slot. `sequence` must exceed all earlier
    /// ones.
    pub fn push(&mut self, key: K, sequence: u64, value: V) -> u32 {
        let slot = QueueSlot { prev: NONE, next: NONE, entry: Some((key, sequence, value)) };
        let index = match self.free.pop() {
            Some(index) => {
                let vacant = &mut self.slots[index as usize];
                debug_assert!(vacant.entry.is_none(), "a free slot must be empty");
                *vacant = slot;
                index
            }
            None => {
                self.slots.push(slot);
                u32::try_from(self.slots.len() - 1).expect("the inbox bounds its queues")
            }
        };
        let ends = self.ends.entry(key).or_insert(QueueEnds { first: index, last: NONE });
        let prev = std::mem::replace(&mut ends.last, index);
        self.slots[index as usize].prev = prev;
        if let Some(slot) = self.slots.get_mut(prev as usize) {
            debug_assert!(
                slot.entry.as_ref().is_some_and(|(_, last, _)| *last < sequence),
                "the tail of a queue must be an earlier element"
            );
            slot.next = index;
        }
        index
    }

    /// Returns the sequence number and the slot of the head of a key's queue.
    pub fn first(&self, key: &K) -> Option<(u64, u32)> {
        let index = self.ends.get(key)?.first;
        let (_, sequence, _) = self.slots.get(index as usize)?.entry.as_ref()?;
        Some((*sequence, index))
    }

    /// Returns the slot of the earliest element among the keys that satisfy a predicate.
    pub fn first_where(&self, predicate: impl Fn(&K) -> bool) -> Option<u32> {
        let firsts = self.ends.iter().filter(|(key, _)| predicate(key)).map(|(_, ends)| ends.first);
        firsts.min_by_key(|index| {
            let entry = self.slots.get(*index as usize).and_then(|slot| slot.entry.as_ref());
            entry.map_or(u64::MAX, |(_, sequence, _)| *sequence)
        })
    }

    pub fn get(&self, index: u32) -> Option<&V> {
        self.slots.get(index as usize)?.entry.as_ref().map(|(_, _, value)| value)
    }

    pub fn get_mut(&mut self, index: u32) -> Option<&mut V> {
        self.slots.get_mut(index as usize)?.entry.as_mut().map(|(_, _, value)| value)
    }

    pub fn remove(&mut self, index: u32) -> Option<V> {
        let slot = self.slots.get_mut(index as usize)?;
        let (prev, next) = (slot.prev, slot.next);
        let (key, _, value) = slot.entry.take()?;
        if let Some(slot) = self.slots.get_mut(prev as usize) {
            slot.next = next;
        }
        if let Some(slot) = self.slots.get_mut(next as usize) {
            slot.prev = prev;
        }
        if prev == NONE && next == NONE {
            self.ends.remove(&key);
        } else if let Some(ends) = self.ends.get_mut(&key) {
            if prev == NONE {
                ends.first = next;
            }
            if next == NONE {
                ends.last = prev;
            }
        }
        self.free.push(index);
        debug_assert_eq!(self.len() == 0, self.ends.is_empty(), "an empty queue was not removed");
        if self.len() == 0 && self.slots.len() > MAX_IDLE_SLOTS {
            *self = Self::default();
        }
        Some(value)
    }

    /// Iterates over all elements, in no particular order.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.slots.iter().filter_map(|slot| slot.entry.as_ref()).map(|(_, _, value)| value)
    }

    /// Returns the elements that satisfy a predicate, in sequence order.
    pub fn in_order(&self, predicate: impl Fn(&V) -> bool) -> Vec<&V> {
        let entries = self.slots.iter().filter_map(|slot| slot.entry.as_ref());
        let mut found: Vec<_> = entries.filter(|(_, _, value)| predicate(value)).collect();
        found.sort_unstable_by_key(|(_, sequence, _)| *sequence);
        found.into_iter().map(|(_, _, value)| value).collect()
    }

    /// Removes the elements that satisfy a predicate, and returns them in sequence order.
    pub fn drain_where(&mut self, predicate: impl Fn(&V) -> bool) -> Vec<V> {
        let entries = self.slots.iter().zip(0u32..).filter_map(|(slot, index)| {
            let (_, sequence, value) = slot.entry.as_ref()?;
            predicate(value).then_some((*sequence, index))
        });
        let mut found: Vec<_> = entries.collect();
        found.sort_unstable();
        found.into_iter().filter_map(|(_, index)| self.remove(index)).collect()
    }
}
