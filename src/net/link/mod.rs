//! The open connections to one peer, and the tasks that read and write their streams.

pub(crate) mod bulk;
pub(crate) mod bulk_open;
pub(crate) mod connections;
pub(crate) mod reordering;
pub(crate) mod serving;
mod silence;
pub(crate) mod streams;
pub(crate) mod writer;
