//! The program's buffer as a sequential stream of file data, converted to or from external32 if
//! necessary. The stream may be cut anywhere, even within an element.

use crate::constants as c;
use crate::engine::MemorySpan;
use crate::error::{Result, error};
use crate::types::{BasicType, decode_external, encode_external};

/// The number of bytes that are converted at once.
const CONVERSION_BYTES: usize = 64 << 10;

/// Predefined types, each with its number of consecutive occurrences.
pub type ElementBatch = Vec<(BasicType, u64)>;

/// Iterates over the predefined elements of a buffer, with pairs split into value and index.
pub struct ElementCursor<'a> {
    runs: Box<dyn Iterator<Item = (BasicType, u64)> + Send + 'a>,
    /// The rest of a run that was taken in part.
    current: Option<(BasicType, u64)>,
}

impl<'a> ElementCursor<'a> {
    pub fn new(span: &'a MemorySpan) -> Self {
        let datatype = &span.datatype;
        let runs: Box<dyn Iterator<Item = (BasicType, u64)> + Send + 'a> =
            match datatype.uniform_type() {
                _ if span.bytes() == 0 => Box::new(std::iter::empty()),
                Some(basic) => Box::new(split_pairs((basic, span.bytes() / basic.size()))),
                None => {
                    let runs = (0..span.count).flat_map(move |_| datatype.signature());
                    Box::new(runs.flat_map(split_pairs))
                }
            };
        Self { runs, current: None }
    }

    /// Takes as many elements as fit into `capacity` bytes. `size_of` must not return zero.
    pub fn take(&mut self, mut capacity: u64, size_of: impl Fn(BasicType) -> u64) -> ElementBatch {
        let mut batch = Vec::new();
        while let Some((basic, count)) = self.current.take().or_else(|| self.runs.next()) {
            let taken = count.min(capacity / size_of(basic));
            capacity -= taken * size_of(basic);
            if taken > 0 {
                batch.push((basic, taken));
            }
            if taken < count {
                self.current = Some((basic, count - taken));
                break;
            }
        }
        batch
    }
}

fn split_pairs((basic, count): (BasicType, u64)) -> impl Iterator<Item = (BasicType, u64)> {
    let (pattern, repeats) = match basic.pair() {
        Some((value, index)) => ([Some((value, 1)), Some((index, 1))], count),
        None => ([Some((basic, count)), None], 1),
    };
    (0..repeats).flat_map(move |_| pattern).flatten()
}

/// Returns the number of bytes in a batch.
pub fn batch_len(batch: &[(BasicType, u64)], size_of: impl Fn(BasicType) -> u64) -> usize {
    batch.iter().map(|(basic, count)| size_of(*basic) * count).sum::<u64>() as usize
}

/// Either produces the data of a write or consumes the data of a read.
pub struct BufferStream<'a> {
    span: &'a MemorySpan,
    /// The number of bytes of the buffer that were packed or unpacked.
    done: u64,
    /// Present if the file has the external32 representation.
    elements: Option<ElementCursor<'a>>,
    /// File data that was converted but not produced yet, or consumed but not converted yet.
    staged: Vec<u8>,
    /// The number of bytes of `staged` that were produced.
    produced: usize,
}

impl<'a> BufferStream<'a> {
    pub fn new(span: &'a MemorySpan, is_external: bool) -> Self {
        let elements = is_external.then(|| ElementCursor::new(span));
        Self { span, done: 0, elements, staged: Vec::new(), produced: 0 }
    }

    /// The number of bytes of the buffer that were transferred, for the status.
    pub fn transferred(&self) -> u64 {
        self.done
    }

    /// Fills `out` with the next file data.
    pub fn produce(&mut self, mut out: &mut [u8]) -> Result<()> {
        if self.elements.is_none() {
            return self.pack(out);
        }
        while !out.is_empty() {
            if self.produced == self.staged.len() {
                self.encode_batch()?;
            }
            let len = out.len().min(self.staged.len() - self.produced);
            let (filled, rest) = std::mem::take(&mut out).split_at_mut(len);
            filled.copy_from_slice(&self.staged[self.produced..self.produced + len]);
            self.produced += len;
            out = rest;
        }
        Ok(())
    }

    /// Stores the next file data in the buffer.
    pub fn consume(&mut self, bytes: &[u8]) -> Result<()> {
        if self.elements.is_none() {
            return self.unpack(bytes);
        }
        for chunk in bytes.chunks(CONVERSION_BYTES) {
            self.staged.extend_from_slice(chunk);
            let batch = self.take_elements(self.staged.len(), BasicType::external_size);
            let mut native = vec![0; batch_len(&batch, BasicType::size)];
            let (mut from, mut to) = (0, 0);
            for (basic, count) in batch {
                let (input, output) = (basic.external_size() * count, basic.size() * count);
                let (input, output) = (from..from + input as usize, to..to + output as usize);
                (from, to) = (input.end, output.end);
                decode_external(basic, &self.staged[input], &mut native[output]);
            }
            self.staged.drain(..from);
            self.unpack(&native)?;
        }
        Ok(())
    }

    fn encode_batch(&mut self) -> Result<()> {
        let batch = self.take_elements(CONVERSION_BYTES, BasicType::size);
        if batch.is_empty() {
            return error(c::MPI_ERR_INTERN, "the access is larger than its buffer");
        }
        let mut native = vec![0; batch_len(&batch, BasicType::size)];
        self.pack(&mut native)?;
        self.staged.resize(batch_len(&batch, BasicType::external_size), 0);
        self.produced = 0;
        let (mut from, mut to) = (0, 0);
        for (basic, count) in batch {
            let (input, output) = (basic.size() * count, basic.external_size() * count);
            let (input, output) = (from..from + input as usize, to..to + output as usize);
            (from, to) = (input.end, output.end);
            encode_external(basic, &native[input], &mut self.staged[output]);
        }
        Ok(())
    }

    fn take_elements(&mut self, capacity: usize, size_of: fn(BasicType) -> u64) -> ElementBatch {
        let elements = self.elements.as_mut().expect("only external32 data is converted");
        elements.take(capacity as u64, size_of)
    }

    fn pack(&mut self, out: &mut [u8]) -> Result<()> {
        let MemorySpan { memory, address, count, datatype } = self.span;
        datatype.pack(memory, *address, *count, self.done, out)?;
        self.done += out.len() as u64;
        Ok(())
    }

    fn unpack(&mut self, bytes: &[u8]) -> Result<()> {
        let MemorySpan { memory, address, count, datatype } = self.span;
        datatype.unpack(memory, *address, *count, self.done, bytes)?;
        self.done += bytes.len() as u64;
        Ok(())
    }
}
