//! The objects on this node, their owners and their replicas elsewhere. Pure.
//!
//! `T` stands for an object's bytes. Removals return them, to be freed after the table is unlocked.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use faasm_types::id::CallId;
use faasm_wire::objects::{
    MissingReplicas, ObjectHolder, ObjectKey, ObjectOwner, ObjectRef, ObjectUser,
};

use super::placement::ObjectPlacement;

/// Tombstones keep a transfer in flight from restoring a released object. These take about 4 MiB.
pub const MAX_TOMBSTONES: usize = 16_384;
/// The number of consecutive surveys that must miss a tree. The nodes answer at different times, so
/// one survey could miss a tree whose only call starts another elsewhere and completes.
const SURVEYS_TO_END_TREE: u32 = 2;

/// Why this node has an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObjectRole {
    /// It is a replica whose put is still creating the others.
    Creating,
    Replica,
    /// It is a replica, and no other node had capacity for a missing one.
    Stranded,
    Cached,
}

pub struct ObjectEntry<T> {
    pub data: T,
    pub owner: ObjectOwner,
    pub role: ObjectRole,
    /// The processes that are known to have received a replica.
    pub holders: Vec<ObjectHolder>,
    pub last_used: Instant,
}

impl<T> ObjectEntry<T> {
    pub fn add_holder(&mut self, holder: ObjectHolder) {
        match self.holders.iter_mut().find(|known| known.node == holder.node) {
            Some(known) => known.incarnation = known.incarnation.max(holder.incarnation),
            None => self.holders.push(holder),
        }
    }

    /// The number of replicas that a repair has to create.
    pub fn missing(&self, placement: &ObjectPlacement) -> usize {
        match self.role {
            ObjectRole::Creating | ObjectRole::Cached => 0,
            ObjectRole::Replica | ObjectRole::Stranded => placement.missing(&self.holders),
        }
    }
}

/// An owner that has objects here.
struct OwnerEntry {
    objects: HashSet<ObjectRef>,
    /// Of a session: when its lease began.
    renewed: Instant,
    /// Of a tree: the number of consecutive surveys that found none of its calls.
    missed_surveys: u32,
}

pub struct ObjectTable<T> {
    lease: Duration,
    objects: HashMap<ObjectKey, ObjectEntry<T>>,
    owners: HashMap<(ObjectUser, ObjectOwner), OwnerEntry>,
    tombstones: HashSet<ObjectKey>,
    tombstone_order: VecDeque<ObjectKey>,
}

impl<T> ObjectTable<T> {
    pub fn new(lease: Duration) -> Self {
        let (objects, owners, tombstones, tombstone_order) = Default::default();
        Self { lease, objects, owners, tombstones, tombstone_order }
    }

    pub fn lease(&self) -> Duration {
        self.lease
    }

    /// Adds an object at the time `last_used`, and returns its entry, unless it was released. An
    /// existing entry is kept, except that a replica replaces a cached object.
    pub fn insert(&mut self, key: &ObjectKey, new: ObjectEntry<T>) -> Option<&ObjectEntry<T>> {
        if self.was_released(key) {
            return None;
        }
        let (is_replica, now) = (new.role != ObjectRole::Cached, new.last_used);
        if is_replica {
            self.evict(key);
        }
        if let Some(known) = self.objects.get_mut(key) {
            new.holders.into_iter().for_each(|holder| known.add_holder(holder));
        } else {
            let first = || OwnerEntry { objects: HashSet::new(), renewed: now, missed_surveys: 0 };
            let owner = self.owners.entry((key.user.clone(), new.owner)).or_insert_with(first);
            owner.objects.insert(key.object);
            if is_replica {
                (owner.renewed, owner.missed_surveys) = (now, 0);
            }
            self.objects.insert(key.clone(), new);
        }
        self.objects.get(key)
    }

    /// Looks up an object for a reader.
    pub fn touch(&mut self, key: &ObjectKey, now: Instant) -> Option<&ObjectEntry<T>> {
        let entry = self.objects.get_mut(key)?;
        entry.last_used = now;
        Some(entry)
    }

    pub fn replica(&mut self, key: &ObjectKey) -> Option<&mut ObjectEntry<T>> {
        self.objects.get_mut(key).filter(|entry| entry.role != ObjectRole::Cached)
    }

    pub fn entries(&self) -> impl Iterator<Item = (&ObjectKey, &ObjectEntry<T>)> {
        self.objects.iter()
    }

    /// Whether the object was released recently.
    pub fn was_released(&self, key: &ObjectKey) -> bool {
        self.tombstones.contains(key)
    }

    pub fn release(&mut self, key: &ObjectKey) -> Option<T> {
        if self.tombstones.insert(key.clone()) {
            if self.tombstone_order.len() == MAX_TOMBSTONES
                && let Some(oldest) = self.tombstone_order.pop_front()
            {
                self.tombstones.remove(&oldest);
            }
            self.tombstone_order.push_back(key.clone());
        }
        self.remove(key)
    }

    /// Removes an object if it is only cached.
    pub fn evict(&mut self, key: &ObjectKey) -> Option<T> {
        self.objects.get(key).filter(|entry| entry.role == ObjectRole::Cached)?;
        self.remove(key)
    }

    fn remove(&mut self, key: &ObjectKey) -> Option<T> {
        let entry = self.objects.remove(key)?;
        let id = (key.user.clone(), entry.owner);
        let owner = self.owners.get_mut(&id).expect("every object's owner has an entry");
        owner.objects.remove(&key.object);
        if owner.objects.is_empty() {
            self.owners.remove(&id);
        }
        Some(entry.data)
    }

    pub fn has_owner(&self, user: &ObjectUser, owner: ObjectOwner) -> bool {
        self.owners.contains_key(&(user.clone(), owner))
    }

    pub fn has_tree_in(&self, roots: &RangeInclusive<CallId>) -> bool {
        self.owners
            .keys()
            .any(|(_, owner)| matches!(owner, ObjectOwner::Tree(root) if roots.contains(root)))
    }

    /// Removes all objects of an owner.
    pub fn end_owner(&mut self, user: &ObjectUser, owner: ObjectOwner) -> Vec<T> {
        let Some(entry) = self.owners.get(&(user.clone(), owner)) else { return Vec::new() };
        let key = |object: &ObjectRef| ObjectKey { user: user.clone(), object: *object };
        let keys: Vec<_> = entry.objects.iter().map(key).collect();
        // A cached object leaves no tombstone, because its holders decide when it ends.
        keys.iter().filter_map(|key| self.evict(key).or_else(|| self.release(key))).collect()
    }

    pub fn renew(&mut self, user: ObjectUser, owner: ObjectOwner, now: Instant) {
        self.owners.entry((user, owner)).and_modify(|owner| owner.renewed = now);
    }

    /// Restarts all leases, because this node may have missed renewals.
    pub fn renew_all(&mut self, now: Instant) {
        self.owners.values_mut().for_each(|owner| owner.renewed = now);
    }

    /// The roots of the trees that own objects here.
    pub fn trees(&self) -> HashSet<CallId> {
        let roots = self.owners.keys().filter_map(|(_, owner)| match owner {
            ObjectOwner::Tree(root) => Some(*root),
            ObjectOwner::Session(_) => None,
        });
        roots.collect()
    }

    /// Removes the objects of ended owners. `inactive` has the trees that the latest survey found on
    /// no node.
    pub fn expire(
        &mut self,
        now: Instant,
        inactive: &HashSet<CallId>,
        user_exists: impl Fn(&ObjectUser) -> bool,
    ) -> Vec<T> {
        let mut ended = Vec::new();
        for ((user, owner), entry) in &mut self.owners {
            let has_ended = match owner {
                ObjectOwner::Session(_) => now >= entry.renewed + self.lease,
                ObjectOwner::Tree(root) => {
                    let is_missed = inactive.contains(root);
                    entry.missed_surveys = if is_missed { entry.missed_surveys + 1 } else { 0 };
                    entry.missed_surveys >= SURVEYS_TO_END_TREE
                }
            };
            if has_ended || !user_exists(user) {
                ended.push((user.clone(), *owner));
            }
        }
        let freed = ended.iter().flat_map(|(user, owner)| self.end_owner(user, *owner)).collect();
        if self.objects.is_empty() {
            self.objects.shrink_to_fit();
        }
        freed
    }

    /// The objects that lack replicas, starting with those that lack the most.
    pub fn under_replicated(&self, placement: &ObjectPlacement) -> Vec<ObjectKey> {
        let all = self.entries().map(|(key, entry)| (entry.missing(placement), key));
        let mut lacking: Vec<_> = all.filter(|(missing, _)| *missing > 0).collect();
        lacking.sort_unstable_by_key(|(missing, _)| *missing);
        lacking.into_iter().rev().map(|(_, key)| key.clone()).collect()
    }

    pub fn census(&self, placement: &ObjectPlacement) -> MissingReplicas {
        let (mut pending, mut rejected) = (BTreeMap::new(), 0);
        for (key, entry) in self.entries() {
            match entry.missing(placement) {
                0 => {}
                _ if entry.role == ObjectRole::Stranded => rejected += 1,
                missing => {
                    let targets = placement.candidates(&key.object, &entry.holders);
                    for target in targets.iter().take(missing) {
                        *pending.entry(target.node).or_default() += 1;
                    }
                }
            }
        }
        MissingReplicas { pending: pending.into_iter().collect(), rejected }
    }
}
