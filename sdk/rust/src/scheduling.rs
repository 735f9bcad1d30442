//! Chained calls that reserve cores or memory, or run near their data.

use crate::call::Call;
use crate::error::Result;
use crate::host;
use crate::object::Object;

/// The options of a chained call, which its own children do not inherit.
///
/// ```
/// # fn main() -> faasm::Result<()> {
/// let options = faasm::CallOptions::new().cpus(2.0).reserve_memory(100 << 20);
/// let call = options.near_key("matrix").chain("solve", "")?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone, Copy, Default)]
#[must_use]
pub struct CallOptions<'a> {
    cpus_millis: Option<u32>,
    reserve_memory: Option<u64>,
    memory_estimate: u64,
    near: Option<Near<'a>>,
    batch: &'a str,
}

#[derive(Debug, Clone, Copy)]
enum Near<'a> {
    Key(&'a str),
    Object(Object),
}

impl<'a> CallOptions<'a> {
    /// The settings of the called function, and no hints.
    pub fn new() -> Self {
        Self::default()
    }

    /// The cores that the call holds, except while it waits for a child: 0 to 4096, in steps of 0.001.
    pub fn cpus(self, cpus: f64) -> Self {
        // The host rejects the largest value.
        let millis = if cpus >= 0.0 { (cpus * 1000.0).round() as u32 } else { u32::MAX };
        Self { cpus_millis: Some(millis.max(u32::from(cpus > 0.0))), ..self }
    }

    /// The bytes that are set aside for the call before it starts.
    pub fn reserve_memory(self, bytes: u64) -> Self {
        Self { reserve_memory: Some(bytes), ..self }
    }

    /// The bytes that calls of its batch are expected to use. Unlike a reservation, only a hint.
    pub fn memory_estimate(self, bytes: u64) -> Self {
        Self { memory_estimate: bytes, ..self }
    }

    /// A hint to run the call on a node that stores this value. Replaces an earlier such hint.
    pub fn near_key(self, key: &'a str) -> Self {
        Self { near: Some(Near::Key(key)), ..self }
    }

    /// A hint to run the call on a node that stores this object. Replaces an earlier such hint.
    pub fn near_object(self, object: Object) -> Self {
        Self { near: Some(Near::Object(object)), ..self }
    }

    /// A label of at most 256 bytes. Children of one call with the same function and label form a
    /// batch, and are expected to behave alike.
    pub fn batch(self, label: &'a str) -> Self {
        Self { batch: label, ..self }
    }

    /// Like [`chain`](crate::chain). The call waits until a node has what it reserves.
    /// Further errors, whose reasons go to this call's log: `Limit` or `OutOfMemory` if no node has
    /// that many cores or that much memory; `InvalidArgument` for an invalid option, or a reservation
    /// above the function's limit; `Unsupported` for one before an upgrade from 0.3 is finalized.
    pub fn chain(&self, name: &str, input: impl AsRef<[u8]>) -> Result<Call> {
        let (near_kind, near) = match &self.near {
            None => (0, &[][..]),
            Some(Near::Key(key)) => (host::NEAR_KEY, key.as_bytes()),
            Some(Near::Object(object)) => (host::NEAR_OBJECT, object.as_ref()),
        };
        let options = host::ChainOptions {
            size: std::mem::size_of::<host::ChainOptions>() as u32,
            flags: self.cpus_millis.map_or(0, |_| host::HAS_CPUS)
                | self.reserve_memory.map_or(0, |_| host::HAS_RESERVED_MEMORY),
            reserve_memory: self.reserve_memory.unwrap_or(0),
            memory_estimate: self.memory_estimate,
            cpus_millis: self.cpus_millis.unwrap_or(0),
            near_kind,
            near: host::Buffer::of(near),
            batch: host::Buffer::of(self.batch.as_bytes()),
            reserved: 0,
        };
        let input = input.as_ref();
        // SAFETY: the host reads both slices, the options and their buffers.
        Call::new(unsafe {
            host::chain_name_with(name.as_ptr(), name.len(), input.as_ptr(), input.len(), &options)
        })
    }
}
