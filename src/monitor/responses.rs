//! The responses of each endpoint, by status class. Unlike the metrics of calls, these include
//! requests that were rejected, or whose call was lost with its node.

use faasm_telemetry::series::{Exposition, SeriesTable};
use faasm_types::id::FunctionKey;
use faasm_util::clock;
use parking_lot::Mutex;

const RESPONSES: &str = "faasm_function_responses_total";
const CLASSES: [&str; 4] = ["2xx", "3xx", "4xx", "5xx"];

#[derive(Default)]
pub struct ResponseCounts(Mutex<SeriesTable<[u64; CLASSES.len()]>>);

impl ResponseCounts {
    /// `status` is from 200 to 599.
    pub fn record(&self, key: &FunctionKey, status: u16) {
        let (key, now) = ((key.user.to_string(), key.name.to_string()), clock::now());
        self.0.lock().total(key, now)[usize::from(status / 100 - 2)] += 1;
    }

    /// Renders the series of the functions that still exist.
    pub fn render(&self, exists: impl Fn(&FunctionKey) -> bool, out: &mut Exposition) {
        let mut table = self.0.lock();
        table.prune(clock::now(), |(user, name)| {
            FunctionKey::new(user, name).is_ok_and(|key| exists(&key))
        });
        let help = "Responses of this node's web listener, by function and status class";
        out.describe(RESPONSES, "counter", help);
        for (labels, counts) in table.labelled("function") {
            for (class, count) in CLASSES.iter().zip(counts) {
                out.sample(RESPONSES, format_args!("{labels},status=\"{class}\""), count);
            }
        }
    }
}
