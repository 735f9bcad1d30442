//! Metrics by function. Calls count into their function's account, and a scrape moves those counts
//! into a bounded table.

use faasm_telemetry::call_counts::{BUCKETS_US, CallCounts, RESULTS};
use faasm_telemetry::series::{Exposition, SeriesTable};
use faasm_types::id::FunctionKey;
use faasm_util::clock;

use super::Calls;
use super::metrics::{FUNCTION_CALLS, FUNCTION_LATENCY};

pub type FunctionSeries = SeriesTable<CallCounts<u64>>;

impl Calls {
    /// Adds the calls since the last scrape to `table`, and renders it.
    pub fn render_function_metrics(&self, table: &mut FunctionSeries, out: &mut Exposition) {
        let now = clock::now();
        let exists = |key: &FunctionKey| self.node.consensus.function(key).is_some();
        table.prune(now, |(user, name)| FunctionKey::new(user, name).is_ok_and(|key| exists(&key)));
        self.accounts.for_each_function(|key, usage| {
            if !usage.completed.is_empty() && exists(key) {
                usage
                    .completed
                    .move_to(table.total((key.user.to_string(), key.name.to_string()), now));
            }
        });
        let series = table.labelled("function");
        let help = "Calls that completed on this node, by function and result";
        out.describe(FUNCTION_CALLS, "counter", help);
        for (labels, counts) in &series {
            for (result, count) in RESULTS.iter().zip(counts.results) {
                out.sample(FUNCTION_CALLS, format_args!("{labels},result=\"{result}\""), count);
            }
        }
        let help = "Call latency from admission to completion, by function";
        out.describe(FUNCTION_LATENCY, "histogram", help);
        series.iter().for_each(|(labels, counts)| render_histogram(labels, counts, out));
    }
}

fn render_histogram(labels: &str, counts: &CallCounts<u64>, out: &mut Exposition) {
    let seconds = |us: u64| us as f64 / 1e6;
    let bounds = BUCKETS_US.iter().map(|us| seconds(*us).to_string()).chain(["+Inf".to_owned()]);
    let mut total = 0;
    for (bound, count) in bounds.zip(counts.buckets) {
        total += count;
        let labels = format!("{labels},le=\"{bound}\"");
        out.sample(format_args!("{FUNCTION_LATENCY}_bucket"), labels, total);
    }
    out.sample(format_args!("{FUNCTION_LATENCY}_sum"), labels, seconds(counts.latency_us));
    out.sample(format_args!("{FUNCTION_LATENCY}_count"), labels, total);
}
