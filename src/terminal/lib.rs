//! The output of the command line and the compiler driver: filtered streams, colours, progress bars
//! and suggested commands.

pub mod colour;
mod escapes;
pub mod hint;
pub mod out;
pub mod progress;
pub mod rewind;
