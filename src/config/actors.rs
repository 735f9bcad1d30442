//! Settings of actors.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::quantity::TimeSetting;

/// Settings of actors.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub struct ActorOptions {
    /// The time without messages after which an actor hibernates.
    #[serde(with = "TimeSetting")]
    pub idle: Duration,
    /// The maximum number of messages in an actor's mailbox. Further ones wait at their senders.
    pub mailbox: usize,
    /// The maximum number of a user's active actors on one node. Near the limit, the least recently
    /// used ones hibernate.
    pub active_per_user: usize,
    /// Whether busy actors move to and from this node, so that all nodes have a similar load.
    pub rebalance: bool,
}

impl Default for ActorOptions {
    fn default() -> Self {
        Self {
            idle: Duration::from_secs(60),
            mailbox: 1_024,
            active_per_user: 2_000,
            rebalance: true,
        }
    }
}
