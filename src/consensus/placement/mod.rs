//! The replicated inputs of replica placement: each node's zone, whether its disk is nearly full,
//! and the number of replicas. Each node reports on itself, and an admin sets the number.
//!
//! | file | responsibility |
//! |---|---|
//! | `table`, `apply` | the replicated table |
//! | `handle` | the interface to the rest of the node |

mod apply;
mod handle;
pub mod table;
