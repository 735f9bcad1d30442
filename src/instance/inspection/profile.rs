//! Counts the samples of one profile on this node. Guests add them by address, which is cheap, and
//! the names are looked up when they are taken.

use std::collections::HashMap;
use std::fmt;

use faasm_types::id::FunctionKey;
use faasm_wire::inspection::{NodeProfile, StackFrame};
use parking_lot::Mutex;
use wasmtime::Module;

use super::profile_symbols::{self, ProfileSymbols};
use super::sample_timer;
use super::stack::{CapturedStack, memory_bytes};
use super::symbols::CodeObject;
use crate::cpu_clock::monotonic_ns;

/// The memory for the samples between two reads. Further samples are counted without their stacks.
const MAX_SAMPLE_BYTES: usize = 16 << 20;
/// The programs and libraries that a profile keeps in memory.
const MAX_OBJECTS: usize = 512;

pub enum SampleKind<'a> {
    /// With the native addresses at the interruption, innermost first.
    Running(&'a [usize]),
    Waiting,
}

pub struct StackSample<'a> {
    pub function: &'a FunctionKey,
    pub stack: &'a CapturedStack,
    /// What the thread's host call is doing.
    pub host_function: Option<&'static str>,
    pub kind: SampleKind<'a>,
    pub weight_ns: u64,
}

/// An instruction in one of a profile's objects.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct CodePosition {
    pub object: usize,
    pub function: u32,
    /// In the module.
    pub offset: u32,
}

#[derive(PartialEq, Eq, Hash)]
pub struct SampleKey {
    pub function: FunctionKey,
    pub is_wait: bool,
    pub host_function: Option<&'static str>,
    /// The object and the offset in its native code of each frame, if guest code was interrupted.
    pub interrupted: Vec<(usize, usize)>,
    /// The stack at the next host call.
    pub compiled: Vec<CodePosition>,
    pub python: Vec<StackFrame>,
}

#[derive(Default)]
struct SampleTable {
    objects: Vec<CodeObject>,
    weights_ns: HashMap<SampleKey, u64>,
    bytes: usize,
}

pub struct ProfileSamples {
    table: Mutex<SampleTable>,
    symbols: Mutex<ProfileSymbols>,
    /// In [`monotonic_ns`].
    started_at: u64,
}

impl fmt::Debug for ProfileSamples {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProfileSamples").finish_non_exhaustive()
    }
}

impl ProfileSamples {
    /// Fails if the process cannot create timers.
    pub fn start() -> std::io::Result<Self> {
        sample_timer::check_available()?;
        Ok(Self { table: Mutex::default(), symbols: Mutex::default(), started_at: monotonic_ns() })
    }

    pub(super) fn add(&self, sample: &StackSample<'_>) {
        // A wait may have been measured since an earlier profile.
        let weight_ns = sample.weight_ns.min(monotonic_ns() - self.started_at);
        let mut table = self.table.lock();
        let mut key = table.key(sample);
        if !table.weights_ns.contains_key(&key) {
            let frames = size_of_val(&key.interrupted[..])
                + size_of_val(&key.compiled[..])
                + memory_bytes(&key.python);
            table.bytes += size_of::<SampleKey>() + frames;
            if table.bytes > MAX_SAMPLE_BYTES {
                key = SampleKey {
                    interrupted: Vec::new(),
                    compiled: Vec::new(),
                    python: Vec::new(),
                    ..key
                };
            }
        }
        *table.weights_ns.entry(key).or_default() += weight_ns;
    }

    /// Removes the samples so far, and names their frames. This can take tens of milliseconds.
    pub fn take(&self) -> NodeProfile {
        let (objects, weights_ns) = {
            let mut table = self.table.lock();
            table.bytes = 0;
            (table.objects.clone(), std::mem::take(&mut table.weights_ns))
        };
        profile_symbols::encode(self.symbols.lock().resolve(&objects, weights_ns))
    }
}

impl SampleTable {
    fn key(&mut self, sample: &StackSample<'_>) -> SampleKey {
        let stack = sample.stack;
        let numbers: Vec<_> = stack.objects.iter().map(|object| self.number(object)).collect();
        let compiled = stack.compiled.iter().filter_map(|frame| {
            let object = (*numbers.get(frame.object)?)?;
            Some(CodePosition { object, function: frame.function, offset: frame.offset })
        });
        let locate = |address: &usize| {
            stack.objects.iter().zip(&numbers).find_map(|(object, number)| {
                let code = object.module.text();
                let offset =
                    address.checked_sub(code.as_ptr().addr()).filter(|it| *it < code.len())?;
                Some(((*number)?, offset))
            })
        };
        let interrupted: Vec<_> = match sample.kind {
            SampleKind::Running(addresses) => addresses.iter().map_while(locate).collect(),
            SampleKind::Waiting => Vec::new(),
        };
        SampleKey {
            function: sample.function.clone(),
            is_wait: matches!(sample.kind, SampleKind::Waiting),
            host_function: sample.host_function.filter(|_| interrupted.is_empty()),
            interrupted,
            compiled: compiled.collect(),
            python: stack.python.clone(),
        }
    }

    fn number(&mut self, object: &CodeObject) -> Option<usize> {
        let known = self.objects.iter().position(|it| Module::same(&it.module, &object.module));
        if known.is_none() && self.objects.len() < MAX_OBJECTS {
            self.objects.push(object.clone());
            return Some(self.objects.len() - 1);
        }
        known
    }
}
