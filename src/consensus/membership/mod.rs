//! Cluster membership, the choice of Raft voters, and the table of users.
//!
//! Configuration changes are those of Raft (Ongaro's dissertation, chapter 4) as raft-rs implements
//! them: a node joins as a learner, and a change of several voters goes through joint consensus.
//! There are three additions:
//! - The member table is separate from the Raft configuration. Admins change the table, and the
//!   leader reconciles the configuration with it, much like Consul's Autopilot: it promotes
//!   learners that have caught up, and replaces voters that are draining, removed or down.
//! - A node whose log may have been lost stays out of Raft until it is admitted.
//! - Node ids are never reused, so a removed node can always be recognised.
//!
//! Why this is safe:
//! - Only the leader changes the configuration, one change at a time, and only after it has applied
//!   an entry of its own term. Quorums of successive configurations therefore intersect.
//! - Raft assumes that a voter never forgets its votes or entries. Every log has a random id that
//!   other nodes remember, so a node that lost its log is detected and must rejoin under a new node
//!   id.
//!
//! For availability, the leader never proposes a configuration that lacks a live majority.
//!
//! | file | responsibility |
//! |---|---|
//! | `members`, `users` | the replicated tables, and the rules for changing them |
//! | `voters`, `voter_changes` | which nodes should vote, and when the leader changes that |
//! | `admission`, `join_requests` | keeping out nodes that lost their log or were removed |
//! | `worker_expiry` | when the leader removes a worker node that is down |
//! | `identity` | which node and cluster a data directory belongs to |

pub(super) mod admission;
pub mod identity;
pub(super) mod join_requests;
pub mod members;
pub mod users;
pub(super) mod voter_changes;
pub mod voters;
pub(super) mod worker_expiry;
