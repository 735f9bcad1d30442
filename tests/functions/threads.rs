//! Threads: what the node does for them, and programs that use them.

mod host;
mod host_node;
mod openmp;
mod programs;
