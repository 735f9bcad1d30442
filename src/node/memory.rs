//! Creates the node's budgets, reports them, and reclaims idle memory for them.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use faasm_config::NodeOptions;
use faasm_handles::NodeHandles;
use faasm_memory::{MemoryUses, NodeMemory};
use faasm_monitor::metrics as names;
use faasm_telemetry::memory::MemoryUsage;

use crate::process_limits::{descriptor_budget, report_open_files};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The number of checks for each update of the gauges.
const CHECKS_PER_UPDATE: u32 = 10;

pub(super) fn budgets(options: &NodeOptions) -> anyhow::Result<Arc<NodeMemory>> {
    let usage = MemoryUsage::read().context("failed to determine the machine's memory size")?;
    // An allocation beyond the address space would abort the node.
    let available = usage.total.min(faasm_instance::node_address_space().unwrap_or(u64::MAX));
    let memory = NodeMemory::with_descriptors(available, descriptor_budget(options)?, options);
    if memory.committed() > memory.limit {
        tracing::warn!(
            limit_mib = memory.limit >> 20,
            budgets_mib = memory.committed() >> 20,
            "the configured memory budgets exceed the node's memory limit, so the kernel may kill \
             it under load; lower these settings, or remove them to derive them from the limit"
        );
    }
    update_gauges(&memory);
    Ok(memory)
}

/// Reports the budgets and keeps them available. Never returns.
pub(super) async fn maintain(handles: NodeHandles) {
    tokio::join!(reclaim(&handles), report_open_files(handles.net.runtime()));
}

/// Updates the gauges, and returns unused caches to the pool after it was too small for a request.
/// Objects are spilled, idle actors hibernate, and the file cache shrinks by itself. Never returns.
async fn reclaim(handles: &NodeHandles) {
    let MemoryUses { instances, calls, actors, bodies, snapshots, state_metadata, .. } =
        &handles.memory.budgets;
    for check in (0..CHECKS_PER_UPDATE).cycle() {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if check == 0 {
            update_gauges(&handles.memory);
        }
        if handles.functions.take_memory_files_starved() {
            handles.actors.release_descriptors();
        }
        if handles.functions.lacks_address_space() {
            handles.actors.shrink();
        }
        let starved = [instances, calls, actors, bodies, snapshots, state_metadata]
            .map(|it| it.take_starved());
        if !starved.contains(&true) {
            continue;
        }
        handles.objects.shrink();
        handles.actors.shrink();
        let functions = handles.functions.clone();
        handles.net.runtime().spawn_blocking(move || functions.retain_idle_instances(|_| false));
        if let Err(error) = handles.state.local().shrink().await {
            tracing::warn!(%error, "failed to evict cached values");
        }
    }
}

fn update_gauges(memory: &NodeMemory) {
    metrics::gauge!(names::MEMORY_LIMIT).set(memory.limit as f64);
    memory.budgets.for_each(|name, budget| {
        metrics::gauge!(names::BUDGET_CAPACITY, "budget" => name).set(budget.capacity() as f64);
    });
    for (name, budget) in memory.budgets.pooled() {
        metrics::gauge!(names::BUDGET_USED, "budget" => name).set(budget.used() as f64);
    }
}
