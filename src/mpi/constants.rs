//! The constants of the MPI 5.0 standard ABI and of the fault tolerance extensions.
//!
//! `build.rs` generates them from `constants.tsv` and `extension-errors.tsv`. Each is an `i32` with
//! its C name.

include!(concat!(env!("OUT_DIR"), "/constants.rs"));
