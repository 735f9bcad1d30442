//! The threads of a call that wait at addresses of its memory: `memory.atomic.wait` and `notify`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use wasmtime::{SharedMemory, Trap};

/// What a thread expects at an address, if it is to wait there.
#[derive(Debug, Clone, Copy)]
pub enum FutexValue {
    /// Of four bytes.
    Narrow(u32),
    /// Of eight.
    Wide(u64),
}

/// How a wait ended, by the numbers of the instruction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FutexResult {
    /// Another thread woke it.
    Woken = 0,
    /// Another value was there.
    Differs = 1,
    /// Its time passed.
    TimedOut = 2,
}

/// Who waits where. A thread waits at one address at most.
#[derive(Default)]
pub struct FutexTable {
    waiters: Mutex<FutexWaiters>,
}

#[derive(Default)]
struct FutexWaiters {
    /// By address, then in the order in which they came.
    queued: BTreeMap<(u64, u64), oneshot::Sender<()>>,
    tickets: u64,
}

impl FutexTable {
    /// Waits for [`FutexTable::notify`], if the value is there.
    pub async fn wait(
        &self,
        memory: &SharedMemory,
        (at, expected): (u64, FutexValue),
        limit: Option<Duration>,
    ) -> Result<FutexResult, Trap> {
        let (place, woken) = {
            // Who changes the value takes this lock after that: it is seen here, or this waiter there.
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
        // One that is not in the table any more was counted as woken.
        Ok(match is_late && self.waiters.lock().queued.remove(&place).is_some() {
            true => FutexResult::TimedOut,
            false => FutexResult::Woken,
        })
    }

    /// Wakes so many of those that wait at an address, the first first; how many there were.
    pub fn notify(&self, memory: &SharedMemory, at: u64, most: u32) -> Result<u32, Trap> {
        place(memory, at, 4)?;
        let woken: Vec<_> = {
            let queued = &mut self.waiters.lock().queued;
            queued.extract_if((at, 0)..=(at, u64::MAX), |_, _| true).take(most as usize).collect()
        };
        let count = u32::try_from(woken.len()).unwrap_or(most);
        for (_, wake) in woken {
            // One whose time has just passed does not listen, and finds itself gone from the table.
            let _ = wake.send(());
        }
        Ok(count)
    }
}

/// Where a value of this size is, if it is aligned and within the memory.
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
            // SAFETY: `place` has seen that it is aligned and within the memory, which is borrowed, and neither moves
            // nor shrinks. Test: `a_wait_at_a_bad_address_traps`.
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
