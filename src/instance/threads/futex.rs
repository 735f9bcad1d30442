//! Futexes for the threads of a call, which implement `memory.atomic.wait` and
//! `memory.atomic.notify`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use wasmtime::{SharedMemory, Trap};

/// The value that an address must hold for a thread to wait on it.
#[derive(Debug, Clone, Copy)]
pub enum FutexValue {
    Narrow(u32),
    Wide(u64),
}

/// The result of a wait. The discriminants are the instruction's return values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FutexResult {
    Woken = 0,
    /// The address did not hold the expected value.
    Differs = 1,
    TimedOut = 2,
}

/// The wait queues of one call. A thread waits on at most one address.
#[derive(Default)]
pub struct FutexTable {
    waiters: Mutex<FutexWaiters>,
}

#[derive(Default)]
struct FutexWaiters {
    /// Keyed by address, then by order of arrival.
    queued: BTreeMap<(u64, u64), oneshot::Sender<()>>,
    tickets: u64,
}

impl FutexTable {
    /// Waits for [`FutexTable::notify`] if the address holds the expected value.
    pub async fn wait(
        &self,
        memory: &SharedMemory,
        (at, expected): (u64, FutexValue),
        limit: Option<Duration>,
    ) -> Result<FutexResult, Trap> {
        let (place, woken) = {
            // A notifier changes the value before it takes this lock, so either this thread sees
            // the new value or the notifier sees this waiter.
            let mut waiters = self.waiters.lock();
            if !holds(memory, at, expected)? {
                return Ok(FutexResult::Differs);
            }
            if limit.is_some_and(|limit| limit.is_zero()) {
                return Ok(FutexResult::TimedOut);
            }
            waiters.tickets += 1;
            let (place, (wake, woken)) = ((at, waiters.tickets), oneshot::channel());
            waiters.queued.insert(place, wake);
            (place, woken)
        };
        let is_late = match limit {
            Some(limit) => tokio::time::timeout(limit, woken).await.is_err(),
            None => woken.await.is_err(),
        };
        // A waiter that is no longer in the table has been counted as woken.
        Ok(match is_late && self.waiters.lock().queued.remove(&place).is_some() {
            true => FutexResult::TimedOut,
            false => FutexResult::Woken,
        })
    }

    /// Wakes up to `max_count` waiters on an address in FIFO order, and returns how many it woke.
    pub fn notify(&self, memory: &SharedMemory, at: u64, most: u32) -> Result<u32, Trap> {
        place(memory, at, 4)?;
        let woken: Vec<_> = {
            let queued = &mut self.waiters.lock().queued;
            queued.extract_if((at, 0)..=(at, u64::MAX), |_, _| true).take(most as usize).collect()
        };
        let count = u32::try_from(woken.len()).expect("the count is limited by a u32");
        for (_, wake) in woken {
            // A waiter that has just timed out is not listening, but will see that it was removed.
            let _ = wake.send(());
        }
        Ok(count)
    }
}

/// Returns a pointer to `size` bytes at `address`, if they are aligned and in bounds.
fn place(memory: &SharedMemory, at: u64, size: usize) -> Result<*mut u8, Trap> {
    let at = usize::try_from(at).map_err(|_| Trap::MemoryOutOfBounds)?;
    if !at.is_multiple_of(size) {
        return Err(Trap::HeapMisaligned);
    }
    let bytes = memory.data().get(at..at.saturating_add(size)).ok_or(Trap::MemoryOutOfBounds)?;
    Ok(std::cell::UnsafeCell::raw_get(bytes.as_ptr()))
}

fn holds(memory: &SharedMemory, at: u64, expected: FutexValue) -> Result<bool, Trap> {
    Ok(match expected {
        FutexValue::Narrow(expected) => {
            let place = place(memory, at, 4)?;
            // SAFETY: `checked_ptr` verified that the pointer is aligned and within the memory,
            // which is borrowed and neither moves nor shrinks. Test:
            // `a_wait_at_a_bad_address_traps`.
            let value = unsafe { AtomicU32::from_ptr(place.cast()) };
            value.load(Ordering::SeqCst) == expected.to_le()
        }
        FutexValue::Wide(expected) => {
            let place = place(memory, at, 8)?;
            // SAFETY: as above.
            let value = unsafe { AtomicU64::from_ptr(place.cast()) };
            value.load(Ordering::SeqCst) == expected.to_le()
        }
    })
}
