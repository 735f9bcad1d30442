//! The windows of values that an instance has mapped, and the pointers that it got to them.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use crate::errno::Errno;
use crate::id::{CallId, Name};
use crate::quota::{MappingPermit, MappingQuota};
use crate::state::access::{StateHost, StateSpace, ValueCopy, ValuePart};

/// Most windows of one instance: each takes mappings of the process, which the kernel limits.
const MAX_WINDOWS: usize = 1_024;
/// Most pointers remembered for a window; one with more stays mapped until the call ends.
const MAX_POINTERS: usize = 4_096;

/// Most parts of a window that are remembered as brought; others are looked up in the copy.
const MAX_FILLED: usize = 32;

/// A window of a value, mapped.
struct ValueView {
    value: Arc<dyn ValueCopy>,
    /// In whole wasm pages.
    window: ValuePart,
    address: u32,
    /// Those handed out and not released, with the thread that got them and the lengths of their parts.
    pointers: BTreeSet<(u32, u32, u64)>,
    /// Too many pointers were handed out to remember them.
    stays: bool,
    /// Parts that were brought, as long as the copy has this epoch.
    filled: Vec<ValuePart>,
    epoch: u64,
}

/// What the instance has of the state.
pub struct ValueViews {
    /// The thread that asks: what one gives back stays mapped for others that got the same pointer.
    pub thread: u32,
    space: Option<Arc<dyn StateSpace>>,
    call: CallId,
    user: Name,
    host: Option<Arc<dyn StateHost>>,
    by_key: HashMap<Box<str>, Vec<ValueView>>,
    windows: usize,
    places: Arc<MappingQuota>,
}

impl ValueViews {
    /// Of an instance that used none yet.
    pub fn new(
        space: Option<Arc<dyn StateSpace>>,
        call: CallId,
        user: Name,
        places: Arc<MappingQuota>,
    ) -> Self {
        let by_key = HashMap::new();
        Self { thread: 0, space, call, user, host: None, by_key, windows: 0, places }
    }

    /// The call's view of the state; `FAASM_ENOSYS` where there is none.
    pub fn host(&mut self) -> Result<&Arc<dyn StateHost>, Errno> {
        if self.host.is_none() {
            let space = self.space.as_ref().ok_or(Errno::NoSys)?;
            self.host = Some(space.open(self.call, &self.user));
        }
        self.host.as_ref().ok_or(Errno::NoSys)
    }

    /// A pointer to a part of a value (all of it for `None`) that needs nothing to be done: it is
    /// mapped, the copy is still the value's, and no lock of the cluster makes a difference. With
    /// it the value's length.
    pub fn find(&mut self, key: &str, part: Option<ValuePart>) -> Option<(u32, u64)> {
        if !self.host.as_ref()?.is_plain() {
            return None;
        }
        let views = self.by_key.get_mut(key)?;
        let view = views.iter_mut().rev().find(|view| view.value.is_current())?;
        let size = view.value.size();
        let part = part.unwrap_or(ValuePart { off: 0, len: size });
        let view = views.iter_mut().rev().find(|view| view.covers(part, size))?;
        Some((view.pointer(part, self.thread)?.0, size))
    }

    /// A pointer into a window that is mapped already, of this very copy; and whether it was not given
    /// before for this part.
    pub fn pointer(
        &mut self,
        key: &str,
        value: &dyn ValueCopy,
        part: ValuePart,
    ) -> Option<(u32, bool)> {
        let thread = self.thread;
        self.view(key, value, part)?.pointer(part, thread)
    }

    /// The same, now that the part was brought.
    pub fn mapped(&mut self, key: &str, value: &dyn ValueCopy, part: ValuePart) -> Option<u32> {
        let thread = self.thread;
        let view = self.view(key, value, part)?;
        view.fill(part);
        Some(view.pointer(part, thread)?.0)
    }

    fn view(
        &mut self,
        key: &str,
        value: &dyn ValueCopy,
        part: ValuePart,
    ) -> Option<&mut ValueView> {
        let same = |view: &&mut ValueView| {
            Arc::ptr_eq(view.value.file(), value.file()) && contains(view.window, part)
        };
        self.by_key.get_mut(key)?.iter_mut().rev().find(same)
    }

    /// A place for one more window; `None` when this call has as many as it may, or its user.
    pub fn place(&self) -> Option<MappingPermit> {
        (self.windows < MAX_WINDOWS).then(|| self.places.take(self.user.as_str())).flatten()
    }

    /// Notes a window; gives the pointer to a part of it.
    pub fn add(
        &mut self,
        key: &str,
        value: Arc<dyn ValueCopy>,
        window: ValuePart,
        address: u32,
        part: ValuePart,
    ) -> Option<u32> {
        let (pointers, filled, epoch) = (BTreeSet::new(), Vec::new(), value.epoch());
        let mut view = ValueView { value, window, address, pointers, stays: false, filled, epoch };
        let pointer = view.pointer(part, self.thread).map(|(pointer, _)| pointer);
        self.by_key.entry(key.into()).or_default().push(view);
        self.windows += 1;
        pointer
    }

    /// Gives a pointer back: the address of the region to un-map, if it was the last one to it.
    /// `FAASM_EINVAL` when it is none.
    pub fn release(&mut self, pointer: u32) -> Result<Option<u32>, Errno> {
        let thread = self.thread;
        let found = self.by_key.iter_mut().find_map(|(key, views)| {
            let given = |view: &ValueView| {
                let of =
                    |from, to| view.pointers.range((pointer, from, 0)..=(pointer, to, u64::MAX));
                of(thread, thread).next().or_else(|| of(0, u32::MAX).next()).copied()
            };
            let mut all = views.iter().enumerate();
            let (at, given) = all.find_map(|(at, view)| Some((at, given(view)?)))?;
            Some((key.clone(), at, given))
        });
        let (key, at, given) = found.ok_or(Errno::Inval)?;
        let views = self.by_key.get_mut(&key).ok_or(Errno::Inval)?;
        let view = views.get_mut(at).ok_or(Errno::Inval)?;
        view.pointers.remove(&given);
        if !view.pointers.is_empty() || view.stays {
            return Ok(None);
        }
        let view = views.swap_remove(at);
        if views.is_empty() {
            self.by_key.remove(&key);
        }
        self.windows -= 1;
        Ok(Some(view.address))
    }
}

impl ValueView {
    fn covers(&self, part: ValuePart, size: u64) -> bool {
        self.value.is_current()
            && self.value.epoch() == self.epoch
            && part.end().is_ok_and(|end| end <= size)
            && self.filled.iter().any(|filled| contains(*filled, part))
    }

    /// Notes that a part was brought.
    fn fill(&mut self, part: ValuePart) {
        let epoch = self.value.epoch();
        if std::mem::replace(&mut self.epoch, epoch) != epoch {
            self.filled.clear();
        }
        if !self.filled.iter().any(|filled| contains(*filled, part)) {
            if self.filled.len() >= MAX_FILLED {
                self.filled.remove(0);
            }
            self.filled.push(part);
        }
    }

    /// A pointer to a part, and whether it is new.
    fn pointer(&mut self, part: ValuePart, thread: u32) -> Option<(u32, bool)> {
        let delta = u32::try_from(part.off - self.window.off).ok()?;
        let pointer = self.address.checked_add(delta)?;
        if self.pointers.len() >= MAX_POINTERS {
            self.stays = true;
            return Some((pointer, false));
        }
        Some((pointer, self.pointers.insert((pointer, thread, part.len))))
    }
}

fn contains(outer: ValuePart, part: ValuePart) -> bool {
    let (Ok(end), Ok(outer_end)) = (part.end(), outer.end()) else { return false };
    outer.off <= part.off && end <= outer_end
}
