//! The imports of module `faasm`. The host touches memory only during the call, and only the bytes
//! that a pointer and its length name: every `unsafe` block that calls it relies on that.

use std::time::Duration;

pub const STATE_CREATE: u32 = 2;
pub const LOCK_WRITE: u32 = 1;
pub const LOCK_CLUSTER: u32 = 2;
pub const HAS_CPUS: u32 = 1;
pub const HAS_RESERVED_MEMORY: u32 = 2;
pub const NEAR_KEY: u32 = 1;
pub const NEAR_OBJECT: u32 = 2;
pub const MUST_EXIST: u32 = 1;
pub const MESSAGE_ALARM: i32 = 1;
pub const MESSAGE_CANCELLED: i32 = 4;

type ObjectRef = [u8; 40];

/// A slice inside a structure.
#[repr(C)]
pub struct Buffer(*const u8, usize);

impl Buffer {
    pub fn of(bytes: &[u8]) -> Self {
        Self(bytes.as_ptr(), bytes.len())
    }
}

#[repr(C)]
pub struct ChainOptions {
    pub size: u32,
    pub flags: u32,
    pub reserve_memory: u64,
    pub memory_estimate: u64,
    pub cpus_millis: u32,
    pub near_kind: u32,
    pub near: Buffer,
    pub batch: Buffer,
    pub reserved: u64,
}

#[repr(C)]
pub struct ActorTarget {
    pub size: u32,
    pub options: *const ChainOptions,
    pub function: Buffer,
    pub key: Buffer,
    pub generation: u64,
    pub idempotency_key: Buffer,
    pub flags: u32,
    pub reserved: u32,
}

#[link(wasm_import_module = "faasm")]
extern "C" {
    pub fn process_id() -> u32;
    pub fn input_size() -> i32;
    pub fn input_read(into: *mut u8, len: usize) -> i32;
    pub fn output_write(data: *const u8, len: usize) -> i32;

    pub fn chain_name(name: *const u8, n: usize, input: *const u8, len: usize) -> i32;
    pub fn chain_name_with(
        name: *const u8,
        n: usize,
        input: *const u8,
        len: usize,
        options: &ChainOptions,
    ) -> i32;
    pub fn chain_mpi(name: *const u8, n: usize, ranks: u32, input: *const u8, len: usize) -> i32;
    #[link_name = "await"]
    pub fn await_call(call: u32, ms: i64) -> i32;
    pub fn await_any(calls: *const u32, count: usize, ms: i64) -> i32;
    pub fn output_size(call: u32) -> i64;
    pub fn output_read(call: u32, into: *mut u8, len: usize) -> i32;
    pub fn cancel(call: u32) -> i32;
    pub fn error_size(call: u32) -> i32;
    pub fn error_read(call: u32, into: *mut u8, len: usize) -> i32;
    pub fn call_release(call: u32) -> i32;

    pub fn actor_call(target: &ActorTarget, input: *const u8, len: usize) -> i32;
    pub fn actor_post(target: &ActorTarget, input: *const u8, len: usize) -> i32;
    pub fn actor_delete(target: Option<&ActorTarget>) -> i32;
    pub fn actor_generation(target: &ActorTarget) -> i64;
    pub fn actor_key(into: *mut u8, len: usize) -> i32;
    pub fn actor_alarm(ms: i64, input: *const u8, len: usize) -> i32;
    pub fn actor_message_flags(message: i32) -> i32;

    pub fn object_put(
        parts: *const Buffer,
        count: usize,
        session: Option<&[u8; 16]>,
        object: &mut ObjectRef,
    ) -> i32;
    pub fn object_size(object: &ObjectRef) -> i64;
    pub fn object_get(object: &ObjectRef, at: u64, into: *mut u8, len: usize) -> i64;
    pub fn object_release(objects: *const ObjectRef, count: usize) -> i32;

    pub fn heap_claimed();
    pub fn state_get(key: *const u8, n: usize, size: *mut u64, flags: u32) -> i64;
    pub fn state_get_offset(key: *const u8, n: usize, at: u64, len: usize, flags: u32) -> i64;
    pub fn state_release(pointer: *const u8) -> i32;
    pub fn state_set(key: *const u8, n: usize, data: *const u8, len: usize) -> i32;
    pub fn state_set_offset(key: *const u8, n: usize, data: *const u8, len: usize, at: u64) -> i32;
    pub fn state_push(key: *const u8, n: usize) -> i32;
    pub fn state_push_offset(key: *const u8, n: usize, at: u64, len: u64) -> i32;
    pub fn state_pull(key: *const u8, n: usize) -> i32;
    pub fn state_pull_offset(key: *const u8, n: usize, at: u64, len: u64) -> i32;
    pub fn state_append(key: *const u8, n: usize, data: *const u8, len: usize) -> i32;
    pub fn state_read_appended(
        key: *const u8,
        n: usize,
        count: u64,
        into: *mut u8,
        len: usize,
    ) -> i64;
    pub fn state_clear_appended(key: *const u8, n: usize) -> i32;
    pub fn state_create(key: *const u8, n: usize, size: u64) -> i32;
    pub fn state_size(key: *const u8, n: usize) -> i64;
    pub fn state_delete(key: *const u8, n: usize) -> i32;
    pub fn state_lock(key: *const u8, n: usize, what: u32, ms: i64) -> i32;
    pub fn state_unlock(key: *const u8, n: usize, what: u32) -> i32;
}

/// A timeout as the host takes it: negative for none. Rounded up, since 0 does not wait at all.
pub fn millis(timeout: Option<Duration>) -> i64 {
    timeout.map_or(-1, |time| ((time.as_nanos() + 999_999) / 1_000_000).try_into().unwrap_or(-1))
}
