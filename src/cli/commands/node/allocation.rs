//! The cores and memory that a batch system has allocated to a node, but may not enforce.

use std::num::NonZeroUsize;

use clap::Args;
use faasm_config::NodeOptions;
use faasm_config::units::parse_size;

use crate::exit::{CliError, CliResult};

/// Limits that have the same effect on a node's settings as those of its cgroup.
#[derive(Debug, Default, Args)]
pub struct AllocationArgs {
    /// Lower the default of function.workers to this number of cores, which a batch system has
    /// allocated.
    #[arg(long, value_name = "N", conflicts_with = "temporary")]
    allocated_cores: Option<NonZeroUsize>,
    /// Lower memory.limit to this size, which a batch system has allocated.
    #[arg(long, value_name = "SIZE", value_parser = parse_size, conflicts_with = "temporary")]
    allocated_memory: Option<u64>,
}

impl AllocationArgs {
    /// Sizes the thread pools of this process for the allocated cores.
    pub fn restrict_threads(&self) {
        if let Some(cores) = self.allocated_cores {
            faasm_util::cores::restrict(cores.get());
        }
    }

    /// `available` is the number of cores that the kernel lets this process use.
    pub fn apply(&self, options: &mut NodeOptions, available: usize) -> CliResult<()> {
        if let Some(cores) = self.allocated_cores
            && options.function.workers == 0
        {
            options.function.workers = cores.get().min(available);
        }
        if let Some(memory) = self.allocated_memory {
            options.memory.limit = Some(options.memory.limit.map_or(memory, |it| it.min(memory)));
            options.validate().map_err(|problem| {
                CliError::usage(format!("--allocated-memory is too small: {problem}"))
            })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn allocation(cores: usize, memory: u64) -> AllocationArgs {
        AllocationArgs { allocated_cores: NonZeroUsize::new(cores), allocated_memory: Some(memory) }
    }

    #[test]
    fn an_allocation_lowers_the_defaults() {
        for (available, workers) in [(64, 4), (2, 2)] {
            let mut options = NodeOptions::default();
            allocation(4, GIB).apply(&mut options, available).unwrap();
            assert_eq!((options.function.workers, options.memory.limit), (workers, Some(GIB)));
        }
    }

    #[test]
    fn settings_may_oversubscribe_the_cores_but_not_the_memory() {
        for (setting, limit) in [(GIB, GIB), (8 * GIB, 2 * GIB)] {
            let mut options = NodeOptions::default();
            options.function.workers = 8;
            options.memory.limit = Some(setting);
            allocation(4, 2 * GIB).apply(&mut options, 64).unwrap();
            assert_eq!((options.function.workers, options.memory.limit), (8, Some(limit)));
        }
    }

    #[test]
    fn too_little_memory_is_rejected() {
        let error = allocation(1, 1 << 20).apply(&mut NodeOptions::default(), 1).unwrap_err();
        assert!(error.to_string().contains("at least 256 MiB"), "{error}");
    }
}
