//! Attribute caching: values that a program attaches to communicators, datatypes and windows.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::image::persist;

/// The first keyval that a program can create. Lower ones are predefined.
const FIRST_KEYVAL: i32 = 0x1001;
/// The maximum number of live keys per rank.
const MAX_KEYS: usize = 1 << 16;
/// The maximum number of attributes per object.
pub const MAX_ATTRIBUTES: usize = 1 << 16;

/// The kind of object that a key applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AttributeOwner {
    Comm,
    Type,
    Win,
}

/// An attribute key. Its callbacks are indices into the program's function table.
#[derive(Debug, PartialEq, Eq)]
pub struct AttributeKey {
    /// The keyval that the program sees.
    pub number: i32,
    pub owner: AttributeOwner,
    /// Called when the object is duplicated.
    pub copy: u32,
    /// Called when the attribute is deleted.
    pub delete: u32,
    /// The `extra_state` argument of both callbacks.
    pub extra_state: u64,
}

/// The attributes of one object, in the order in which they were set.
#[derive(Debug, Default)]
pub struct AttributeValues(Vec<(Arc<AttributeKey>, u64)>);

impl AttributeValues {
    pub fn get(&self, number: i32) -> Option<(Arc<AttributeKey>, u64)> {
        self.0.iter().find(|(key, _)| key.number == number).cloned()
    }

    /// Sets an attribute and moves it to the end of the order. Returns `false` at the limit.
    pub fn set(&mut self, key: Arc<AttributeKey>, value: u64) -> bool {
        self.remove(key.number);
        if self.0.len() >= MAX_ATTRIBUTES {
            return false;
        }
        self.0.push((key, value));
        true
    }

    pub fn remove(&mut self, number: i32) {
        self.0.retain(|(key, _)| key.number != number);
    }

    /// Returns the attribute that was set most recently.
    pub fn last(&self) -> Option<(Arc<AttributeKey>, u64)> {
        self.0.last().cloned()
    }

    /// Returns all attributes, oldest first.
    pub fn all(&self) -> Vec<(Arc<AttributeKey>, u64)> {
        self.0.clone()
    }
}

/// The keys of a rank. A freed key stays valid while an attribute uses it.
#[derive(Debug)]
pub struct AttributeKeys {
    next: i32,
    known: BTreeMap<i32, KnownKey>,
}

#[derive(Debug)]
struct KnownKey {
    key: Arc<AttributeKey>,
    freed: bool,
}

impl KnownKey {
    fn is_live(&self) -> bool {
        !self.freed || Arc::strong_count(&self.key) > 1
    }
}

impl Default for AttributeKeys {
    fn default() -> Self {
        Self { next: FIRST_KEYVAL, known: BTreeMap::new() }
    }
}

impl AttributeKeys {
    /// Creates a key and returns its keyval, or `None` at the limit.
    pub fn create(
        &mut self,
        owner: AttributeOwner,
        copy: u32,
        delete: u32,
        extra_state: u64,
    ) -> Option<i32> {
        if self.known.len() >= MAX_KEYS {
            self.known.retain(|_, known| known.is_live());
        }
        if self.known.len() >= MAX_KEYS || self.next == i32::MAX {
            return None;
        }
        let number = self.next;
        self.next += 1;
        let key = Arc::new(AttributeKey { number, owner, copy, delete, extra_state });
        self.known.insert(number, KnownKey { key, freed: false });
        Some(number)
    }

    /// Returns the key, if it is valid for this kind of object.
    pub fn find(&self, owner: AttributeOwner, number: i32) -> Option<Arc<AttributeKey>> {
        let known = self.known.get(&number)?;
        (known.key.owner == owner && known.is_live()).then(|| known.key.clone())
    }

    /// Frees a key, and returns `false` if the keyval is invalid. Keyvals are never reused, so
    /// freeing one twice is harmless. Some programs do that, and other MPI implementations allow
    /// it.
    pub fn free(&mut self, owner: AttributeOwner, number: i32) -> bool {
        let Some(known) = self.known.get_mut(&number) else {
            return (FIRST_KEYVAL..self.next).contains(&number);
        };
        if known.key.owner != owner {
            return false;
        }
        known.freed = true;
        if !known.is_live() {
            self.known.remove(&number);
        }
        true
    }
}

persist! { enum AttributeOwner { 0 => Comm, 1 => Type, 2 => Win } }
persist! { struct AttributeKey { number, owner, copy, delete, extra_state } }
persist! { struct AttributeValues(_) }
persist! { struct AttributeKeys { next, known } }
persist! { struct KnownKey { key, freed } }

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_freed_key_lives_while_an_attribute_has_it() {
        let mut keys = AttributeKeys::default();
        let number = keys.create(AttributeOwner::Comm, 0, 0, 0).unwrap();
        assert!(keys.find(AttributeOwner::Type, number).is_none());
        let mut attributes = AttributeValues::default();
        assert!(attributes.set(keys.find(AttributeOwner::Comm, number).unwrap(), 5));
        assert!(!keys.free(AttributeOwner::Win, number));
        assert!(keys.free(AttributeOwner::Comm, number));
        assert!(keys.free(AttributeOwner::Comm, number));
        assert!(keys.find(AttributeOwner::Comm, number).is_some());
        attributes.remove(number);
        assert!(keys.find(AttributeOwner::Comm, number).is_none());
        assert!(keys.free(AttributeOwner::Comm, number));
        assert!(!keys.free(AttributeOwner::Comm, number + 1));
        assert_ne!(keys.create(AttributeOwner::Comm, 0, 0, 0), Some(number));
    }

    #[test]
    fn keys_are_limited_and_unused_freed_keys_do_not_count() {
        let mut keys = AttributeKeys::default();
        let first = keys.create(AttributeOwner::Type, 0, 0, 0).unwrap();
        let held = keys.find(AttributeOwner::Type, first).unwrap();
        (1..MAX_KEYS).for_each(|_| assert!(keys.create(AttributeOwner::Type, 0, 0, 0).is_some()));
        assert_eq!(keys.create(AttributeOwner::Type, 0, 0, 0), None);
        assert!(keys.free(AttributeOwner::Type, first));
        assert_eq!(keys.create(AttributeOwner::Type, 0, 0, 0), None);
        drop(held);
        assert!(keys.create(AttributeOwner::Type, 0, 0, 0).is_some());
    }

    #[test]
    fn setting_an_attribute_moves_it_to_the_end() {
        let mut keys = AttributeKeys::default();
        let mut key = || {
            let number = keys.create(AttributeOwner::Comm, 0, 0, 0).unwrap();
            keys.find(AttributeOwner::Comm, number).unwrap()
        };
        let (one, two) = (key(), key());
        let mut attributes = AttributeValues::default();
        attributes.set(one.clone(), 1);
        attributes.set(two.clone(), 2);
        assert_eq!(attributes.last(), Some((two.clone(), 2)));
        attributes.set(one.clone(), 3);
        assert_eq!(attributes.all(), [(two, 2), (one, 3)]);
    }
}
