//! Tests of the engine, on one node and on several nodes with real connections.

mod distributed;
mod failures;
mod harness;
mod hostile;
mod local;
mod spawned;
