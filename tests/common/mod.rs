//! What the test binaries share. Each uses a part of it.
#![allow(dead_code)]

pub mod cluster;
pub mod guests;
pub use faasm_harness as harness;
pub mod intruder;
pub mod members;
pub mod modules;
pub mod netns;
pub mod people;
pub mod processes;
pub mod reordering;
