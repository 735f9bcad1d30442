//! The standard's external32 representation, which is big-endian and has the same sizes on every
//! platform. Data is packed in the native format, and then converted scalar by scalar according to
//! its type signature.

use super::signature::TypeSignature;
use super::{BasicType, Datatype};
use crate::constants as c;
use crate::error::{Result, error};
use crate::memory::RankMemory;

/// The maximum number of native bytes in a batch.
const MAX_BATCH_BYTES: u64 = 64 << 10;
/// The maximum number of runs of one basic type in a batch.
const MAX_BATCH_RUNS: usize = 4096;

impl Datatype {
    /// Returns the size of `count` elements in external32.
    pub fn external_packed_size(&self, count: u64) -> Result<u64> {
        Ok(self.signature_of(count)?.external)
    }

    /// Packs elements into a buffer in the same memory.
    pub fn pack_external(&self, memory: &RankMemory, at: u64, count: u64, to: u64) -> Result<()> {
        let (mut native, mut external) = (Vec::new(), Vec::new());
        let (mut skip, mut to) = (0, to);
        self.for_each_batch(count, |batch| {
            let sizes = resize_buffers(batch, &mut native, &mut external);
            self.pack(memory, at, count, skip, &mut native)?;
            let (mut from, mut into) = (native.as_slice(), external.as_mut_slice());
            for (basic, count) in batch {
                let (input, rest) = from.split_at(run_len(basic.size(), *count, from.len()));
                let len = run_len(basic.external_size(), *count, into.len());
                let (out, left) = std::mem::take(&mut into).split_at_mut(len);
                encode(*basic, input, out);
                (from, into) = (rest, left);
            }
            memory.write(to, &external)?;
            (skip, to) = (skip + sizes.0, to.saturating_add(sizes.1));
            Ok(())
        })
    }

    /// Unpacks elements from a buffer in the same memory.
    pub fn unpack_external(
        &self,
        memory: &RankMemory,
        from: u64,
        at: u64,
        count: u64,
    ) -> Result<()> {
        let (mut native, mut external) = (Vec::new(), Vec::new());
        let (mut skip, mut source) = (0, from);
        self.for_each_batch(count, |batch| {
            let sizes = resize_buffers(batch, &mut native, &mut external);
            memory.read(source, &mut external)?;
            let (mut from, mut into) = (external.as_slice(), native.as_mut_slice());
            for (basic, count) in batch {
                let (input, rest) =
                    from.split_at(run_len(basic.external_size(), *count, from.len()));
                let len = run_len(basic.size(), *count, into.len());
                let (out, left) = std::mem::take(&mut into).split_at_mut(len);
                decode(*basic, input, out);
                (from, into) = (rest, left);
            }
            self.unpack(memory, at, count, skip, &native)?;
            (skip, source) = (skip + sizes.0, source.saturating_add(sizes.1));
            Ok(())
        })
    }

    fn signature_of(&self, count: u64) -> Result<TypeSignature> {
        match self.map.signature.repeated(count) {
            Some(all) => Ok(all),
            None => {
                error(c::MPI_ERR_COUNT, format!("count {count} is too large for this datatype"))
            }
        }
    }

    /// Passes the signature of `count` elements to `each` in bounded batches, with pairs split into
    /// value and index.
    fn for_each_batch(
        &self,
        count: u64,
        mut each: impl FnMut(&[(BasicType, u64)]) -> Result<()>,
    ) -> Result<()> {
        let (mut batch, mut capacity) = (Vec::new(), MAX_BATCH_BYTES);
        let mut add = |basic: BasicType, count: u64| -> Result<()> {
            let mut left = count;
            while left > 0 {
                let run_count = left.min((capacity / basic.size()).max(1));
                batch.push((basic, run_count));
                left -= run_count;
                capacity = capacity.saturating_sub(run_count * basic.size());
                if capacity < 32 || batch.len() >= MAX_BATCH_RUNS {
                    each(&batch)?;
                    batch.clear();
                    capacity = MAX_BATCH_BYTES;
                }
            }
            Ok(())
        };
        for (basic, count) in self.signature_of(count)?.runs() {
            match basic.pair() {
                None => add(basic, count)?,
                Some((value, index)) => {
                    for _ in 0..count {
                        add(value, 1)?;
                        add(index, 1)?;
                    }
                }
            }
        }
        if batch.is_empty() { Ok(()) } else { each(&batch) }
    }
}

fn run_len(each: u64, count: u64, max: usize) -> usize {
    usize::try_from(each * count).unwrap_or(max).min(max)
}

/// Sizes the buffers for a batch, and returns its native and external sizes.
fn resize_buffers(
    batch: &[(BasicType, u64)],
    native: &mut Vec<u8>,
    external: &mut Vec<u8>,
) -> (u64, u64) {
    let sizes = batch.iter().fold((0, 0), |sum, (basic, count)| {
        (sum.0 + basic.size() * count, sum.1 + basic.external_size() * count)
    });
    native.resize(usize::try_from(sizes.0).unwrap_or(0), 0);
    external.resize(usize::try_from(sizes.1).unwrap_or(0), 0);
    sizes
}

/// Returns the native and external size of one scalar.
fn widths(basic: BasicType) -> (usize, usize) {
    let each = |size: u64| usize::try_from(size / basic.scalar_count()).unwrap_or(1).max(1);
    (each(basic.size()), each(basic.external_size()))
}

/// Converts packed elements of a type that is not a pair to external32.
pub fn encode(basic: BasicType, from: &[u8], into: &mut [u8]) {
    let (native, external) = widths(basic);
    if (native, external) == (1, 1) {
        return into.copy_from_slice(from);
    }
    for (from, into) in from.chunks_exact(native).zip(into.chunks_exact_mut(external)) {
        let negative = basic.is_sign_extended() && from.last().is_some_and(|byte| *byte >= 0x80);
        into.fill(if negative { 0xff } else { 0 });
        into.iter_mut().rev().zip(from).for_each(|(to, byte)| *to = *byte);
    }
}

/// The inverse of [`encode`].
pub fn decode(basic: BasicType, from: &[u8], into: &mut [u8]) {
    let (native, external) = widths(basic);
    if (native, external) == (1, 1) {
        return into.copy_from_slice(from);
    }
    for (from, into) in from.chunks_exact(external).zip(into.chunks_exact_mut(native)) {
        let negative = basic.is_sign_extended() && from.first().is_some_and(|byte| *byte >= 0x80);
        into.fill(if negative { 0xff } else { 0 });
        into.iter_mut().zip(from.iter().rev()).for_each(|(to, byte)| *to = *byte);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_round_trip(handle: i32, native: &[u8], external: &[u8]) {
        let basic = BasicType::from_handle(handle).unwrap();
        let mut out = vec![9; external.len()];
        encode(basic, native, &mut out);
        assert_eq!(out, external, "{}", basic.name());
        let mut back = vec![9; native.len()];
        decode(basic, external, &mut back);
        assert_eq!(back, native, "{}", basic.name());
    }

    #[test]
    fn scalars_are_big_endian_and_have_their_external32_sizes() {
        assert_round_trip(c::MPI_INT, &[1, 2, 3, 4, 5, 6, 7, 8], &[4, 3, 2, 1, 8, 7, 6, 5]);
        assert_round_trip(c::MPI_BYTE, &[1, 2, 3], &[1, 2, 3]);
        assert_round_trip(
            c::MPI_AINT,
            &[0xfe, 0xff, 0xff, 0xff],
            &[0xff, 255, 255, 255, 255, 255, 255, 0xfe],
        );
        assert_round_trip(c::MPI_AINT, &[2, 1, 0, 0x7f], &[0, 0, 0, 0, 0x7f, 0, 1, 2]);
        assert_round_trip(BasicType::WIDE_LONG, &(-2_i64).to_le_bytes(), &(-2_i32).to_be_bytes());
        assert_round_trip(c::MPI_WCHAR, &[0x34, 0x12, 0, 0], &[0x12, 0x34]);
        assert_round_trip(c::MPI_C_COMPLEX, &[1, 2, 3, 4, 5, 6, 7, 8], &[4, 3, 2, 1, 8, 7, 6, 5]);
        let long: Vec<u8> = (0..16).collect();
        let back: Vec<u8> = (0..16).rev().collect();
        assert_round_trip(c::MPI_LONG_DOUBLE, &long, &back);
    }
}
