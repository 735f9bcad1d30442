//! Finds damage in this node's replicas, and repairs it from the replicas on other nodes.
//!
//! The unit of repair is a chunk, a page of element bounds, a fragment of a durable call, or a
//! record. The replica stays in service meanwhile, except while its log lacks a record. Repairs
//! bypass the replication protocol, because a part is verified by its checksum or its position in the
//! log, whoever has sent it. Everything here requires protocol version 14.
//!
//! | Module | Purpose |
//! |---|---|
//! | `restore` | Verifies a slice of a replica, and fetches what is damaged |
//! | `service` | Answers requests from this node and others |
//! | `background` | Retries repairs, and scrubs the replicas at a limited rate |
//! | `verify` | Verifies all replicas of a shard, and compares their digests |

pub(crate) mod background;
mod metrics;
mod records;
pub(crate) mod restore;
pub(crate) mod service;
mod verify;

pub use verify::{ShardVerification, VerifyError};
