//! Handles for the objects that a program creates.
//!
//! A handle encodes the object's kind, a generation and a slot index. Every use checks all three,
//! so that a stale or mistyped handle is an error instead of a reference to another object.

/// Added to the slot index. Lower values are the standard's predefined handles.
const FIRST: u32 = 0x1001;
const PLACE_BITS: u32 = 20;
const USE_BITS: u32 = 7;
/// The maximum number of live objects of one kind.
pub const MAX_HANDLES: usize = (1 << PLACE_BITS) - FIRST as usize - 1;

/// The objects of one kind, by handle.
#[derive(Debug)]
pub struct HandleTable<T> {
    kind: u32,
    /// The generation and the object of each slot.
    slots: Vec<(u32, Option<T>)>,
    free: Vec<u32>,
}

impl<T> HandleTable<T> {
    /// Creates an empty table. `kind` must be below 16 and different for each table of a rank.
    pub fn new(kind: u32) -> Self {
        debug_assert!(kind < 16, "the kind must fit into the top bits of a positive handle");
        Self { kind, slots: Vec::new(), free: Vec::new() }
    }

    /// Adds an object and returns its handle, or `None` if the table is full.
    pub fn insert(&mut self, object: T) -> Option<i32> {
        let place = match self.free.pop() {
            Some(place) => place,
            None if self.slots.len() >= MAX_HANDLES => return None,
            None => {
                self.slots.push((0, None));
                u32::try_from(self.slots.len() - 1).ok()?
            }
        };
        let slot = &mut self.slots[place as usize];
        debug_assert!(slot.1.is_none(), "a free slot must be empty");
        slot.1 = Some(object);
        Some(self.number(place))
    }

    pub fn get(&self, handle: i32) -> Option<&T> {
        let place = self.place(handle)?;
        self.slots.get(place)?.1.as_ref()
    }

    pub fn get_mut(&mut self, handle: i32) -> Option<&mut T> {
        let place = self.place(handle)?;
        self.slots.get_mut(place)?.1.as_mut()
    }

    /// Removes an object and invalidates its handle.
    pub fn remove(&mut self, handle: i32) -> Option<T> {
        let place = self.place(handle)?;
        let slot = self.slots.get_mut(place)?;
        let object = slot.1.take()?;
        slot.0 = (slot.0 + 1) & ((1 << USE_BITS) - 1);
        self.free.push(u32::try_from(place).ok()?);
        Some(object)
    }

    /// Iterates over the handles and their objects.
    pub fn iter(&self) -> impl Iterator<Item = (i32, &T)> {
        let all = self.slots.iter().enumerate();
        all.filter_map(|(place, (_, object))| {
            Some((self.number(u32::try_from(place).ok()?), object.as_ref()?))
        })
    }

    fn number(&self, place: u32) -> i32 {
        let uses = self.slots[place as usize].0;
        let number =
            (self.kind << (PLACE_BITS + USE_BITS)) | (uses << PLACE_BITS) | (place + FIRST);
        number.cast_signed()
    }

    fn place(&self, handle: i32) -> Option<usize> {
        let handle = handle.cast_unsigned();
        let place = (handle & ((1 << PLACE_BITS) - 1)).checked_sub(FIRST)?;
        let uses = (handle >> PLACE_BITS) & ((1 << USE_BITS) - 1);
        let kind = handle >> (PLACE_BITS + USE_BITS);
        let slot = self.slots.get(place as usize)?;
        (kind == self.kind && uses == slot.0).then_some(place as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handle_names_one_object_of_one_kind_until_it_is_removed() {
        let (mut a, mut b) = (HandleTable::new(1), HandleTable::new(2));
        let first = a.insert("a").unwrap();
        let other = b.insert("b").unwrap();
        assert!(first > 0x1000 && first != other);
        assert_eq!((a.get(first), a.get(other), b.get(other)), (Some(&"a"), None, Some(&"b")));
        assert_eq!(a.remove(first), Some("a"));
        let second = a.insert("c").unwrap();
        assert_ne!(first, second);
        assert_eq!((a.get(first), a.get(second)), (None, Some(&"c")));
        for wrong in [0, -1, 0x1000, i32::MIN, i32::MAX] {
            assert_eq!(a.get(wrong), None);
        }
    }
}
