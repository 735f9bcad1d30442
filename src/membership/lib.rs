//! Decides which nodes may join or leave the cluster, and what the removal of a user entails.
//! `consensus` replicates the resulting tables.
//!
//! | File | Purpose |
//! |---|---|
//! | `join` | Join tokens, and the admission of a node |
//! | `removal` | Draining and removing a node |
//! | `commit` | Changing the member table and the number of replicas |
//! | `users`, `user_cleanup` | Changing the user table, and what each node does afterwards |
//! | `user_removal` | Removing a user with its stored data |
//! | `error` | Errors and their codes |

mod commit;
mod error;
mod join;
mod removal;
mod user_cleanup;
mod user_removal;
mod users;

pub use commit::set_replicas;
pub use error::MembershipError;
pub use join::{cluster_version, create_join_token, join, revoke_join_token, token_hash};
pub use removal::{remove_node, set_draining};
pub use user_cleanup::apply_user_changes;
pub use user_removal::{check_name_reusable, remove_user};
pub use users::change_user;
