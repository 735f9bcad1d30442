//! The key-value pairs of an `MPI_Info` object.

use indexmap::IndexMap;

/// Kept in insertion order. The standard does not require that, but programs rely on it when they
/// access keys by number.
pub type InfoHints = IndexMap<Vec<u8>, Vec<u8>>;
