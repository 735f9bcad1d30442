//! Handles for the objects that a program creates.
//!
//! A handle encodes the object's kind, a generation and a slot index. Every use checks all three,
//! so that a stale or mistyped handle is an error instead of a reference to another object.

use crate::image::{ImageReader, ImageWriter, Persist, Restored, require};

/// Added to the slot index. Lower values are the standard's predefined handles.
const FIRST_HANDLE: u32 = 0x1001;
const INDEX_BITS: u32 = 20;
const GENERATION_BITS: u32 = 7;
/// The maximum number of live objects of one kind.
pub const MAX_HANDLES: usize = (1 << INDEX_BITS) - FIRST_HANDLE as usize - 1;

/// The objects of one kind, by handle. `KIND` must be below 16 and different for each table of a
/// rank.
#[derive(Debug)]
pub struct HandleTable<T, const KIND: u32> {
    /// The generation and the object of each slot.
    slots: Vec<(u32, Option<T>)>,
    free: Vec<u32>,
}

impl<T, const KIND: u32> Default for HandleTable<T, KIND> {
    fn default() -> Self {
        const { assert!(KIND < 16, "the kind must fit into the top bits of a positive handle") };
        Self { slots: Vec::new(), free: Vec::new() }
    }
}

impl<T, const KIND: u32> HandleTable<T, KIND> {
    /// The number of objects.
    pub fn count(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Adds an object and returns its handle, or `None` if the table is full.
    pub fn insert(&mut self, object: T) -> Option<i32> {
        let index = match self.free.pop() {
            Some(index) => index,
            None if self.slots.len() >= MAX_HANDLES => return None,
            None => {
                self.slots.push((0, None));
                u32::try_from(self.slots.len() - 1).ok()?
            }
        };
        let slot = &mut self.slots[index as usize];
        debug_assert!(slot.1.is_none(), "a free slot must be empty");
        slot.1 = Some(object);
        Some(self.encode_handle(index))
    }

    pub fn get(&self, handle: i32) -> Option<&T> {
        let index = self.slot_index(handle)?;
        self.slots.get(index)?.1.as_ref()
    }

    pub fn get_mut(&mut self, handle: i32) -> Option<&mut T> {
        let index = self.slot_index(handle)?;
        self.slots.get_mut(index)?.1.as_mut()
    }

    /// Removes an object and invalidates its handle.
    pub fn remove(&mut self, handle: i32) -> Option<T> {
        let index = self.slot_index(handle)?;
        let slot = self.slots.get_mut(index)?;
        let object = slot.1.take()?;
        slot.0 = (slot.0 + 1) & ((1 << GENERATION_BITS) - 1);
        self.free.push(u32::try_from(index).ok()?);
        Some(object)
    }

    /// Iterates over the handles and their objects.
    pub fn iter(&self) -> impl Iterator<Item = (i32, &T)> {
        let all = self.slots.iter().enumerate();
        all.filter_map(|(index, (_, object))| {
            Some((self.encode_handle(u32::try_from(index).ok()?), object.as_ref()?))
        })
    }

    fn encode_handle(&self, index: u32) -> i32 {
        let generation = self.slots[index as usize].0;
        let number = (KIND << (INDEX_BITS + GENERATION_BITS))
            | (generation << INDEX_BITS)
            | (index + FIRST_HANDLE);
        number.cast_signed()
    }

    fn slot_index(&self, handle: i32) -> Option<usize> {
        let handle = handle.cast_unsigned();
        let index = (handle & ((1 << INDEX_BITS) - 1)).checked_sub(FIRST_HANDLE)?;
        let generation = (handle >> INDEX_BITS) & ((1 << GENERATION_BITS) - 1);
        let kind = handle >> (INDEX_BITS + GENERATION_BITS);
        let slot = self.slots.get(index as usize)?;
        (kind == KIND && generation == slot.0).then_some(index as usize)
    }
}

impl<T: Persist, const KIND: u32> Persist for HandleTable<T, KIND> {
    fn save(&self, image: &mut ImageWriter) {
        let Self { slots, free } = self;
        image.write(slots).write(free);
    }

    fn restore(image: &mut ImageReader) -> Restored<Self> {
        let table = Self { slots: image.read()?, free: image.read()? };
        let mut free = table.free.clone();
        free.sort_unstable();
        let empty = (0..).zip(&table.slots).filter(|(_, slot)| slot.1.is_none());
        let is_valid = empty.map(|(index, _): (u32, _)| index).eq(free)
            && table.slots.len() <= MAX_HANDLES
            && table.slots.iter().all(|slot| slot.0 >> GENERATION_BITS == 0);
        require(is_valid, "table of handles").map(|()| table)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handle_names_one_object_of_one_kind_until_it_is_removed() {
        let (mut a, mut b) = (HandleTable::<_, 1>::default(), HandleTable::<_, 2>::default());
        let first = a.insert("a").unwrap();
        let other = b.insert("b").unwrap();
        assert!(first > 0x1000 && first != other);
        assert_eq!((a.get(first), a.get(other), b.get(other)), (Some(&"a"), None, Some(&"b")));
        assert_eq!(a.remove(first), Some("a"));
        assert_eq!((a.count(), b.count()), (0, 1));
        let second = a.insert("c").unwrap();
        assert_ne!(first, second);
        assert_eq!((a.get(first), a.get(second)), (None, Some(&"c")));
        for wrong in [0, -1, 0x1000, i32::MIN, i32::MAX] {
            assert_eq!(a.get(wrong), None);
        }
    }
}
