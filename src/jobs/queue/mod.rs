//! The queue of jobs that wait for cores and memory.
//!
//! It uses EASY backfilling, as Slurm and PBS do, but has no central server. Each node knows the claims of
//! its ranks and the jobs that it has launched. While it has waiting jobs, it collects that from all nodes,
//! plans the whole queue, and starts those jobs of the plan that are its own. Launchers with the same
//! reports reach the same plan. If they disagree, a node rejects the second claim, so only the order suffers.
//!
//! | File | Purpose |
//! |---|---|
//! | `options` | What a job asks for |
//! | `fit` | The nodes for one job; pure |
//! | `backfill` | The order of the jobs, and which of them start; pure |
//! | `claims` | The cores and memory that the ranks on this node hold |
//! | `wait_list` | The waiting jobs of this launcher |
//! | `rounds` | The exchange of reports |
//! | `turn` | One job's wait |

mod backfill;
mod claims;
mod fit;
mod options;
mod rounds;
#[cfg(test)]
mod tests;
mod turn;
mod wait_list;

pub(crate) use claims::{ClaimTable, NodeUsage};
pub use options::QueueOptions;
pub(crate) use options::{ONE_CORE, QueueTerms};
pub(crate) use wait_list::WaitList;
