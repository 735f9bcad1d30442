//! Logs, metrics and trace ids.
//!
//! Each component defines its own metric names and describes them when the node starts. The shared
//! recorder and histogram buckets are here.

pub mod allocator;
pub mod call_counts;
mod log;
pub mod memory;
mod metrics;
pub mod series;
mod trace;

pub use log::{LogFormat, init_log, wants_colour};
pub use metrics::init_metrics;
pub use trace::parse_traceparent;
