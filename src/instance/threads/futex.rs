//! Futexes for the threads of a call, which implement `memory.atomic.wait` and
//! `memory.atomic.notify`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::oneshot;
use wasmtime::{SharedMemory, Trap};

/// The value that an address must hold for a thread to wait on it.
#[derive(Debug, Clone, Copy)]
pub enum FutexValue {
    U32(u32),
    U64(u64),
}

/// The result of a wait. The discriminants are the instruction's return values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FutexResult {
    Woken = 0,
    /// The address did not hold the expected value.
    NotEqual = 1,
    TimedOut = 2,
}

/// The wait queues of one call. A thread waits on at most one address, and on its interrupt flag.
#[derive(Default)]
pub struct FutexTable {
    waiters: Mutex<FutexWaiters>,
}

#[derive(Default)]
struct FutexWaiters {
    /// Keyed by address, then by order of arrival.
    queued: BTreeMap<(u64, u64), oneshot::Sender<()>>,
    last_ticket: u64,
}

/// Removes a waiter from its queue if its wait is abandoned.
struct QueuedWaiter<'a> {
    table: &'a FutexTable,
    key: Option<(u64, u64)>,
}

impl Drop for QueuedWaiter<'_> {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.table.waiters.lock().queued.remove(&key);
        }
    }
}

impl FutexTable {
    /// Waits for [`FutexTable::notify`] if the address holds the expected value. The wait times
    /// out when `timeout` completes.
    pub async fn wait(
        &self,
        memory: &SharedMemory,
        (address, expected): (u64, FutexValue),
        timeout: impl Future<Output = ()>,
    ) -> Result<FutexResult, Trap> {
        let (key, woken) = {
            // A notifier changes the value before it takes this lock, so either this thread sees
            // the new value or the notifier sees this waiter.
            let mut waiters = self.waiters.lock();
            if !has_value(memory, address, expected)? {
                return Ok(FutexResult::NotEqual);
            }
            waiters.last_ticket += 1;
            let (key, (wake, woken)) = ((address, waiters.last_ticket), oneshot::channel());
            waiters.queued.insert(key, wake);
            (key, woken)
        };
        let mut queued = QueuedWaiter { table: self, key: Some(key) };
        let timed_out = tokio::select! {
            biased;
            woken = woken => woken.is_err(),
            () = timeout => true,
        };
        queued.key.take();
        // A waiter that is no longer in the table has been counted as woken.
        Ok(match timed_out && self.waiters.lock().queued.remove(&key).is_some() {
            true => FutexResult::TimedOut,
            false => FutexResult::Woken,
        })
    }

    /// Wakes up to `max_count` waiters on an address in FIFO order, and returns how many it woke.
    pub fn notify(&self, memory: &SharedMemory, address: u64, max_count: u32) -> Result<u32, Trap> {
        checked_ptr(memory, address, 4)?;
        let woken: Vec<_> = {
            let queued = &mut self.waiters.lock().queued;
            let waiters = queued.extract_if((address, 0)..=(address, u64::MAX), |_, _| true);
            waiters.take(max_count as usize).collect()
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
fn checked_ptr(memory: &SharedMemory, address: u64, size: usize) -> Result<*mut u8, Trap> {
    let address = usize::try_from(address).map_err(|_| Trap::MemoryOutOfBounds)?;
    if !address.is_multiple_of(size) {
        return Err(Trap::HeapMisaligned);
    }
    let bytes =
        memory.data().get(address..address.saturating_add(size)).ok_or(Trap::MemoryOutOfBounds)?;
    Ok(std::cell::UnsafeCell::raw_get(bytes.as_ptr()))
}

/// Atomically sets bits in a word. It wakes no waiter.
pub fn set_bits(memory: &SharedMemory, address: u64, bits: u32) -> Result<u32, Trap> {
    let ptr = checked_ptr(memory, address, 4)?;
    // SAFETY: `checked_ptr` verified that the pointer is aligned and within the memory, which is
    // borrowed and neither moves nor shrinks. Test: `an_interruption_needs_valid_addresses`.
    let word = unsafe { AtomicU32::from_ptr(ptr.cast()) };
    Ok(u32::from_le(word.fetch_or(bits.to_le(), Ordering::SeqCst)))
}

fn has_value(memory: &SharedMemory, address: u64, expected: FutexValue) -> Result<bool, Trap> {
    Ok(match expected {
        FutexValue::U32(expected) => {
            let ptr = checked_ptr(memory, address, 4)?;
            // SAFETY: `checked_ptr` verified that the pointer is aligned and within the memory,
            // which is borrowed and neither moves nor shrinks. Test:
            // `a_wait_at_a_bad_address_traps`.
            let value = unsafe { AtomicU32::from_ptr(ptr.cast()) };
            value.load(Ordering::SeqCst) == expected.to_le()
        }
        FutexValue::U64(expected) => {
            let ptr = checked_ptr(memory, address, 8)?;
            // SAFETY: as above.
            let value = unsafe { AtomicU64::from_ptr(ptr.cast()) };
            value.load(Ordering::SeqCst) == expected.to_le()
        }
    })
}
