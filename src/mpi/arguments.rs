//! The arguments of each MPI function, as a struct that has the function's name.
//!
//! `build.rs` generates the structs from `functions.tsv` and `extensions.tsv`. Each parameter is a
//! field: an address is a `u32`, and an `int` or a handle is an `i32`. Everything else is an `i64`,
//! including the pointers that MPI only stores. Functions with the same fields share a struct, and can therefore share a handler.
//!
//! - A struct also serves the large-count (`_c`) variant, if there is one. It then has that
//!   variant's types, and a field `large` that tells which one was called.
//! - A nonblocking or persistent form converts with `into` to the blocking form that it extends.
//! - Names such as `comm_keyval` and `win_copy_attr_fn` are shortened to `keyval` and `copy_fn`.
//! - A buffer such as `sendbuf` has a method `typed_sendbuf`, which returns it with its count and
//!   datatype as [`BufferArguments`] or [`VectorArguments`].

use crate::abi::{AbiFunction, HandleKind};
use crate::constants as c;
use crate::error::{Result, error};
pub use generated::*;

#[allow(non_camel_case_types, dead_code, unused_variables, clippy::all, reason = "it is generated")]
mod generated {
    use super::{BufferArguments, NamedArguments, VectorArguments};

    include!(concat!(env!("OUT_DIR"), "/arguments.rs"));
}

/// An upper bound on the number of arguments of an MPI function.
const MAX_ARGUMENTS: usize = 16;

pub trait NamedArguments {
    /// Names the values of a call. The linker has checked that there is one for each parameter.
    fn decode(values: &[impl Copy + Into<i64>], large: bool) -> Self;
}

/// The arguments of a call of any function, each widened to 64 bits.
pub struct CallArguments {
    values: [i64; MAX_ARGUMENTS],
    large: bool,
}

impl CallArguments {
    pub fn new(function: &AbiFunction, arguments: impl Iterator<Item = i64>) -> Self {
        let mut values = [0; MAX_ARGUMENTS];
        values.iter_mut().zip(arguments).for_each(|(slot, value)| *slot = value);
        Self { values, large: function.large }
    }

    /// Returns the values with 32 bits, if all of them fit.
    pub fn narrow(&self) -> Option<[i32; MAX_ARGUMENTS]> {
        let fit = self.values.iter().all(|value| i32::try_from(*value).is_ok());
        fit.then(|| self.values.map(|value| value as i32))
    }

    /// `T` must be the struct of the function that was called.
    pub fn decode<T: NamedArguments>(&self) -> T {
        T::decode(&self.values, self.large)
    }

    /// Returns the first argument that is a handle of this kind.
    pub fn first_handle(&self, function: &AbiFunction, kind: HandleKind) -> Option<i32> {
        function.first_handle_index(kind).map(|index| self.values[index] as i32)
    }
}

/// An unvalidated buffer of `count` elements.
#[derive(Clone, Copy)]
pub struct BufferArguments {
    pub address: u32,
    pub count: i64,
    pub datatype: i32,
}

/// An unvalidated buffer with arrays of counts and displacements, as in `MPI_Alltoallv`.
#[derive(Clone, Copy)]
pub struct VectorArguments<T> {
    pub address: u32,
    pub counts: u32,
    pub displacements: u32,
    /// A handle, or in the `w` forms the address of an array of handles.
    pub datatype: T,
    /// Whether the counts have 64 bits.
    pub large: bool,
}

/// Validates the count of a buffer.
pub fn element_count(count: i64) -> Result<u64> {
    u64::try_from(count).or_else(|_| error(c::MPI_ERR_COUNT, format!("invalid count {count}")))
}

pub fn non_null(address: u32) -> Result<u32> {
    match address {
        0 => error(c::MPI_ERR_ARG, "a pointer argument is null"),
        address => Ok(address),
    }
}

/// Checks that `value` is in `0..=max`. An error has the given class, and `what` is a plural noun.
pub fn checked_count(value: i64, max: usize, class: i32, what: &str) -> Result<usize> {
    match usize::try_from(value) {
        Ok(count) if count <= max => Ok(count),
        Ok(count) => error(class, format!("too many {what}: {count} (the maximum is {max})")),
        Err(_) => error(class, format!("invalid number of {what}: {value}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_unsigned_and_counts_keep_their_width() {
        let args = MPI_Send::decode(&[-4, 1_i64 << 40, 2, -1, 4, 5], true);
        let BufferArguments { address, count, datatype } = args.typed_buf();
        assert_eq!((address, count, datatype), (0xffff_fffc, 1 << 40, 2));
        assert_eq!((args.dest, args.tag, args.comm), (-1, 4, 5));
    }

    #[test]
    fn parameters_of_only_the_large_count_variant_shift_the_others() {
        let regular = MPI_Type_get_envelope::decode(&[0, 1, 2, 3, 4], false);
        assert_eq!((regular.num_large_counts, regular.combiner), (None, 4));
        let large = MPI_Type_get_envelope::decode(&[0, 1, 2, 3, 4, 5], true);
        assert_eq!((large.num_large_counts, large.combiner), (Some(3), 5));
    }

    #[test]
    fn a_persistent_form_converts_to_the_blocking_form() {
        let persistent = MPI_Alltoallv_init::decode(&[0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10], true);
        let VectorArguments { address, counts, displacements, datatype, large } =
            MPI_Alltoallv::from(persistent).typed_recvbuf();
        assert_eq!((address, counts, displacements, datatype, large), (4, 5, 6, 7, true));
    }
}
