//! The node's support for threads, and programs that use them.

mod host;
mod host_node;
mod openmp;
mod programs;
