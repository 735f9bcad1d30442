//! Names the frames of a profile's samples.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use faasm_wire::inspection::{
    FrameNumbering, NodeProfile, SampledStack, StackFrame, StackFrameKind,
};
use wasmtime::ModuleFunction;

use super::profile::{CodePosition, SampleKey};
use super::stack::{memory_bytes, with_python, within_limits};
use super::symbols::{self, CodeObject};

/// Stands for the time that a call spends outside its own code, as while it is instantiated.
const RUNTIME: &str = "[runtime]";
/// The memory for the named stacks of one read. The lighter samples beyond it keep one function.
const MAX_NAME_BYTES: usize = 32 << 20;

#[derive(PartialEq, Eq, Hash)]
pub struct NamedSample {
    function: String,
    is_wait: bool,
    frames: Vec<StackFrame>,
}

/// What is known about a profile's objects, in their order.
#[derive(Default)]
pub struct ProfileSymbols {
    objects: Vec<ObjectSymbols>,
}

struct ObjectSymbols {
    /// Ordered by their indices.
    functions: Vec<ModuleFunction>,
    /// Their positions in that list, by the start of their native code.
    by_address: BTreeMap<usize, usize>,
    /// The offsets in the module, by those in the native code, for the functions that had samples.
    instructions: HashMap<usize, BTreeMap<usize, u32>>,
}

impl ProfileSymbols {
    pub fn resolve(
        &mut self,
        objects: &[CodeObject],
        weights_ns: HashMap<SampleKey, u64>,
    ) -> HashMap<NamedSample, u64> {
        // A concurrent read may have seen more objects.
        let new = objects.get(self.objects.len()..).unwrap_or_default();
        self.objects.extend(new.iter().map(ObjectSymbols::new));
        for (number, object) in objects.iter().enumerate().filter(|(_, it)| it.lines.is_some()) {
            let interrupted = weights_ns.keys().flat_map(|key| key.interrupted.iter().copied());
            let addresses = interrupted.filter(|it| it.0 == number).map(|(_, address)| address);
            self.objects[number].read_instructions(object, addresses);
        }
        let mut frames_at: HashMap<CodePosition, Vec<StackFrame>> = HashMap::new();
        let mut named = HashMap::new();
        let mut bytes = 0;
        let mut samples = Vec::from_iter(weights_ns);
        samples.sort_by_key(|(_, weight_ns)| Reverse(*weight_ns));
        for (key, weight_ns) in samples {
            let positions = self.positions(&key);
            let mut frames = if bytes < MAX_NAME_BYTES {
                let compiled = positions.into_iter().flat_map(|position| {
                    let frames = frames_at.entry(position).or_insert_with(|| {
                        let frames =
                            self.frames(position, objects[position.object].lines.as_deref());
                        bytes += memory_bytes(&frames);
                        frames
                    });
                    frames.clone()
                });
                with_python(within_limits(compiled), &key.python)
            } else {
                positions.first().map(|it| self.frames(*it, None)).unwrap_or_default()
            };
            bytes += memory_bytes(&frames);
            let fallback = (frames.is_empty() && !key.is_wait).then_some(RUNTIME);
            frames.splice(..0, key.host_function.or(fallback).map(StackFrame::host));
            let sample =
                NamedSample { function: key.function.to_string(), is_wait: key.is_wait, frames };
            *named.entry(sample).or_default() += weight_ns;
        }
        named
    }

    /// The inner frames are those at the interruption. The callers that the signal handler could not
    /// reach are taken from the next host call, a few microseconds later.
    fn positions(&self, key: &SampleKey) -> Vec<CodePosition> {
        let position =
            |(object, address): &(usize, usize)| self.objects[*object].position(*object, *address);
        let mut positions: Vec<_> = key.interrupted.iter().map_while(position).collect();
        let is_outermost = |it: &CodePosition| {
            positions
                .last()
                .is_some_and(|last| it.object == last.object && it.function == last.function)
        };
        let mut later = key.compiled.iter();
        let found = if positions.len() > 1 {
            later.rposition(is_outermost)
        } else {
            later.position(is_outermost)
        };
        positions.extend_from_slice(&key.compiled[found.map_or(0, |at| at + 1)..]);
        positions
    }

    fn frames(&self, position: CodePosition, lines: Option<&[u8]>) -> Vec<StackFrame> {
        let functions = &self.objects[position.object].functions;
        let found = functions.binary_search_by_key(&position.function, |it| it.index.as_u32());
        let name = found.ok().and_then(|at| functions[at].name.as_deref());
        symbols::source_frames(lines, position.function, name, position.offset)
    }
}

impl ObjectSymbols {
    fn new(object: &CodeObject) -> Self {
        let functions: Vec<_> = object.module.functions().collect();
        let by_address = functions.iter().enumerate().map(|(at, it)| (it.offset, at)).collect();
        Self { functions, by_address, instructions: HashMap::new() }
    }

    /// The engine's map of addresses can only be read as a whole, which this does only if a function
    /// has its first samples.
    fn read_instructions(&mut self, object: &CodeObject, addresses: impl Iterator<Item = usize>) {
        let functions = addresses.filter_map(|address| self.function_at(address));
        let new = functions.filter(|at| !self.instructions.contains_key(at));
        let new: BTreeMap<usize, usize> = new.map(|at| (self.functions[at].offset, at)).collect();
        let mut map = object.module.address_map().into_iter().flatten().peekable();
        for (start, at) in new {
            let end = start + self.functions[at].len;
            let before_end = std::iter::from_fn(|| map.next_if(|(address, _)| *address < end));
            let own = before_end.filter(|(address, _)| *address >= start);
            self.instructions
                .insert(at, own.filter_map(|(address, it)| Some((address, it?))).collect());
        }
    }

    fn function_at(&self, address: usize) -> Option<usize> {
        let (start, at) = self.by_address.range(..=address).next_back()?;
        (address - start < self.functions[*at].len).then_some(*at)
    }

    fn position(&self, object: usize, address: usize) -> Option<CodePosition> {
        let at = self.function_at(address)?;
        let instruction =
            self.instructions.get(&at).and_then(|it| it.range(..=address).next_back());
        let offset = instruction.map_or(0, |(_, offset)| *offset);
        Some(CodePosition { object, function: self.functions[at].index.as_u32(), offset })
    }
}

/// Keeps the heaviest stacks. Of those that do not fit, only the innermost function remains, or else
/// only the time.
pub fn encode(samples: HashMap<NamedSample, u64>) -> NodeProfile {
    let mut samples = Vec::from_iter(samples);
    samples.sort_by_key(|(_, weight_ns)| Reverse(*weight_ns));
    let mut numbering = FrameNumbering::default();
    // Numbering the innermost functions first reserves their space.
    let mut leaves: HashMap<(&str, &StackFrame), Option<Vec<u32>>> = HashMap::new();
    for (sample, _) in &samples {
        if let Some(leaf) = innermost_function(sample) {
            let add = || numbering.add(std::slice::from_ref(leaf), sample.function.len());
            leaves.entry((&sample.function, leaf)).or_insert_with(add);
        }
    }
    let mut weights_ns: BTreeMap<(&str, bool, Vec<u32>), u64> = BTreeMap::new();
    for (sample, weight_ns) in &samples {
        let leaf = || leaves[&(sample.function.as_str(), innermost_function(sample)?)].clone();
        let stack = numbering.add(&sample.frames, sample.function.len()).or_else(leaf);
        *weights_ns
            .entry((&sample.function, sample.is_wait, stack.unwrap_or_default()))
            .or_default() += weight_ns;
    }
    let stacks =
        weights_ns.into_iter().map(|((function, is_wait, stack), weight_ns)| SampledStack {
            function: function.to_owned(),
            stack,
            is_wait,
            microseconds: weight_ns / 1000,
        });
    NodeProfile { stacks: stacks.collect(), frames: numbering.into_frames(), error: None }
}

fn innermost_function(sample: &NamedSample) -> Option<&StackFrame> {
    sample.frames.iter().find(|frame| frame.kind != StackFrameKind::Inlined)
}
