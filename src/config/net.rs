//! Settings of the connections between nodes.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::quantity::{SizeSetting, TimeSetting};

/// The most data-plane executors. Each adds a connection to every peer.
pub const MAX_EXECUTORS: usize = 16;
/// The most executors that a node starts by default.
const MAX_DEFAULT_EXECUTORS: usize = 8;
/// Replaces the default number of executors in a debug build, so that tests can use several on any
/// machine.
const EXECUTORS_VARIABLE: &str = "FAASM_TEST_EXECUTORS";

/// Settings of the connections between nodes.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub struct NetOptions {
    /// How long a peer may be silent before it is considered down; detection can take one
    /// `keep_alive` longer. A lower value detects failures sooner, but may mistake a pause for a
    /// failure.
    #[serde(with = "TimeSetting")]
    pub silence: Duration,
    /// The interval between keep-alive packets on an idle connection. Must be less than a third of
    /// `silence`.
    #[serde(with = "TimeSetting")]
    pub keep_alive: Duration,
    /// The maximum number of bytes queued per peer and service; further messages are rejected.
    /// Should be at least the size of the largest message, about 2.1 MiB.
    #[serde(with = "SizeSetting")]
    pub queue_bytes: usize,
    /// The number of threads that transfer data between nodes, at most 16; 0 means half the cores,
    /// from 1 to 8. Two nodes use the lower of their numbers.
    pub executors: usize,
}

impl Default for NetOptions {
    fn default() -> Self {
        Self {
            silence: Duration::from_secs(3),
            keep_alive: Duration::from_millis(500),
            queue_bytes: 64 << 20,
            executors: 0,
        }
    }
}

impl NetOptions {
    /// The number of executors to start.
    pub fn executor_count(&self) -> usize {
        if self.executors > 0 {
            return self.executors;
        }
        if let Some(count) =
            std::env::var(EXECUTORS_VARIABLE).ok().filter(|_| cfg!(debug_assertions))
        {
            return count.parse().unwrap_or_else(|_| panic!("invalid {EXECUTORS_VARIABLE}"));
        }
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        (cores / 2).clamp(1, MAX_DEFAULT_EXECUTORS)
    }
}
