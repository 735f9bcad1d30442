//! Imports with the names and types that existing Faasm functions use.

mod buckets;
pub(super) mod calls;
mod reading;
mod s3;
pub(super) mod state;
