//! One member of the Raft group (Ongaro and Ousterhout), built on raft-rs and raft-engine.
//!
//! It uses these extensions from Ongaro's dissertation and etcd: pre-vote, check-quorum, learners,
//! joint consensus, leadership transfer, ReadIndex reads, and proposal deduplication by request id.
//!
//! It differs from a plain raft-rs deployment in four ways:
//! - **Disk writes are asynchronous.** Votes and acknowledgements are held until the writes before
//!   them are durable, which is what Raft's safety requires. Heartbeat responses are not held, so a
//!   slow disk does not cause elections.
//! - **Peer messages are validated first,** because raft-rs panics on some invalid messages.
//! - **A higher term is not always adopted immediately.** While a member has a live leader, it
//!   drops such messages from an isolated peer. Raft tolerates message loss, so this affects only
//!   liveness.
//! - **Log loss is detected.** Raft assumes stable storage, so a node that has lost acknowledged
//!   entries or a vote fails instead of participating. See also `membership::admission` and
//!   `durability_marker`.
//!
//! | file | responsibility |
//! |---|---|
//! | `node` | one Raft step: what is sent, persisted and applied |
//! | `message_checks`, `term_checks` | which peer messages reach raft-rs |
//! | `log`, `writer` | the in-memory log, and messages that wait for durability |
//! | `engine_disk`, `disk_thread`, `snapshot_file` | storage of the log and snapshots |
//! | `engine_reader`, `engine_files`, `engine_header`, `engine_layout`, `engine_panic` | verification of a log before it is changed |
//! | `proposals`, `proposal_results`, `dedup` | retransmission and deduplication of proposals |
//! | `reads` | linearizable reads |
//! | `group_config`, `group_changes` | the voter configuration and leadership transfer |
//! | `bootstrap`, `lifecycle` | bootstrap and graceful shutdown |
//! | `transport`, `frames` | message delivery and fragmentation |

pub(super) mod bootstrap;
pub(super) mod dedup;
pub(super) mod disk_thread;
pub(super) mod engine_disk;
pub(super) mod engine_files;
pub(super) mod engine_header;
mod engine_layout;
pub(super) mod engine_panic;
pub(super) mod engine_reader;
pub(super) mod fatal_error;
pub(super) mod frames;
pub(super) mod group_changes;
pub(super) mod group_config;
pub(super) mod lifecycle;
pub(super) mod log;
pub(super) mod message_checks;
pub(super) mod node;
pub(super) mod proposal_results;
pub(super) mod proposals;
pub(super) mod reads;
pub(super) mod slog_bridge;
pub(super) mod snapshot_file;
pub(super) mod term_checks;
pub(super) mod timeouts;
pub(super) mod transport;
pub(super) mod writer;
