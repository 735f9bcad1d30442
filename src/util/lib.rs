//! Small building blocks that belong to no component: clocks, budgets, retries and supervision.

pub mod actor;
pub mod backoff;
pub mod boot_clock;
pub mod budget;
pub mod busy_poll;
pub mod clock;
pub mod coop;
pub mod cores;
pub mod memfd;
pub mod plural;
pub mod quota;
pub mod ranges;
pub mod rendezvous;
pub mod rlimits;
mod thread_safe;
pub mod tls;
pub mod wake_up;
pub mod zones;
