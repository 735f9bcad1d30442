//! Derives all memory budgets of a node from one limit, and its shares of descriptors from another.
//!
//! Each use has a guarantee and a limit, like the request and the limit of a Kubernetes container.
//! What is not guaranteed forms one pool, from which a use borrows whatever it needs beyond its
//! guarantee. All uses together therefore stay within the node's limit, and none can starve another
//! completely. A use whose guarantee equals its limit never borrows, so it may count its own bytes
//! instead of reserving them.
//!
//! | file | responsibility |
//! |---|---|
//! | `uses` | the exhaustive list of uses |
//! | `plan` | the guarantee and the limit of each |
//! | `descriptors` | the division of the limit on open files |

mod descriptors;
mod plan;
#[cfg(test)]
mod tests;
mod uses;

use std::sync::Arc;

use faasm_config::NodeOptions;
use faasm_util::budget::ByteBudget;

pub use descriptors::{CappedSetting, DescriptorBudget, MIN_OPEN_FILES, TooFewOpenFiles};
use plan::MemoryPlan;
pub use uses::MemoryUses;

/// A limit on open files that caps no default setting.
const AMPLE_OPEN_FILES: usize = 1 << 20;

/// The budgets of one node.
#[derive(Debug)]
pub struct NodeMemory {
    /// The node's limit, in bytes.
    pub limit: u64,
    pub budgets: MemoryUses<Arc<ByteBudget>>,
    /// The parent of all `budgets`.
    pub pool: Arc<ByteBudget>,
    pub descriptors: DescriptorBudget,
}

impl NodeMemory {
    /// Like [`Self::with_descriptors`], for a process with an ample limit on open files.
    pub fn new(available: u64, options: &NodeOptions) -> Arc<Self> {
        let descriptors = DescriptorBudget::new(AMPLE_OPEN_FILES, options);
        Self::with_descriptors(available, descriptors.expect("it exceeds the minimum"), options)
    }

    /// `available` is the memory of the machine or cgroup, in bytes.
    pub fn with_descriptors(
        available: u64,
        descriptors: DescriptorBudget,
        options: &NodeOptions,
    ) -> Arc<Self> {
        let limit = options.memory.limit.map_or(available, |limit| limit.min(available));
        let plan = MemoryPlan::new(limit, options);
        let pool = ByteBudget::new(plan.pool);
        let budgets =
            plan.allowances.map(|_, it| ByteBudget::with_guarantee(&pool, it.guaranteed, it.limit));
        Arc::new(Self { limit, budgets, pool, descriptors })
    }

    /// The default budgets for a limit in bytes.
    pub fn with_limit(limit: u64) -> Arc<Self> {
        Self::new(limit, &NodeOptions::default())
    }

    /// The most that all uses can hold together. Only settings can make it exceed the limit.
    pub fn committed(&self) -> u64 {
        self.budgets.sum(|budget| budget.guaranteed()).saturating_add(self.pool.limit())
    }
}
