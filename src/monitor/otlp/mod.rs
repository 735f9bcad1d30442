//! Exports spans to an OpenTelemetry collector, using OTLP over HTTP with protobuf encoding.
//!
//! Calls never wait for the collector: when the queue is full, spans are dropped and counted.

mod collector;
mod encode;

use std::time::{Duration, Instant};

use faasm_config::MonitorOptions;
use faasm_types::id::NodeId;
use metrics::Counter;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};

use self::collector::{OtlpCollector, PartialSuccess};
use self::encode::OtlpResource;
use super::metrics as names;
use super::span::CallSpan;

/// Holds about one second of spans from a node that only chains calls.
const QUEUE_CAPACITY: usize = 65_536;
/// Keeps a request below the collectors' limit of 4 MiB, even with the longest error details.
const MAX_BATCH_SPANS: usize = 512;
/// How long spans accumulate after a partial batch.
const BATCH_DELAY: Duration = Duration::from_millis(250);
/// The minimum time between log lines about partial successes.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A handle to the export task.
pub struct OtlpExporter {
    queue: mpsc::Sender<CallSpan>,
    percent: u8,
    dropped: Counter,
    stopping: watch::Sender<bool>,
}

impl OtlpExporter {
    /// Starts to export on `runtime`, if the options name a collector.
    pub fn start(
        options: &MonitorOptions,
        cluster: &str,
        node: NodeId,
        runtime: &Handle,
    ) -> anyhow::Result<Option<Self>> {
        let Some(endpoint) = &options.otlp else { return Ok(None) };
        let collector = OtlpCollector::new(endpoint)?;
        let (queue, spans) = mpsc::channel(QUEUE_CAPACITY);
        let (stopping, stops) = watch::channel(false);
        let resource = OtlpResource { cluster: cluster.to_owned(), node };
        runtime.spawn(export(collector, resource, spans, stops));
        let dropped = metrics::counter!(names::DROPPED);
        Ok(Some(Self { queue, percent: options.otlp_percent, dropped, stopping }))
    }

    /// Queues a span if its trace is sampled. The trace id decides, so all nodes agree.
    pub(super) fn offer(&self, span: &CallSpan) {
        let sampled = span.trace as u64 % 100 < u64::from(self.percent);
        if sampled && self.queue.try_send(span.clone()).is_err() {
            self.dropped.increment(1);
        }
    }

    /// Stops accepting spans, and waits up to `grace` for the queued ones to be sent.
    pub(super) async fn stop(&self, grace: Duration) {
        self.stopping.send_replace(true);
        if tokio::time::timeout(grace, self.stopping.closed()).await.is_err() {
            tracing::warn!("timed out sending the remaining spans to the OTLP collector");
        }
    }
}

async fn export(
    collector: OtlpCollector,
    resource: OtlpResource,
    mut spans: mpsc::Receiver<CallSpan>,
    mut stops: watch::Receiver<bool>,
) {
    let exported = metrics::counter!(names::EXPORTED);
    let dropped = metrics::counter!(names::DROPPED);
    let mut batch = Vec::new();
    let mut failing = false;
    let mut last_warning: Option<Instant> = None;
    loop {
        tokio::select! {
            taken = spans.recv_many(&mut batch, MAX_BATCH_SPANS) => if taken == 0 { return },
            _ = stops.changed() => {
                spans.close();
                continue;
            }
        }
        let sent = match encode::request(&resource, &batch) {
            Ok(request) => collector.send(request.into()).await,
            Err(error) => Err(error.into()),
        };
        let count = batch.len() as u64;
        match &sent {
            Ok(partial) => {
                let rejected = partial.rejected.min(count);
                exported.increment(count - rejected);
                dropped.increment(rejected);
                let is_partial = *partial != PartialSuccess::default();
                if is_partial && last_warning.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
                    last_warning = Some(Instant::now());
                    let reason = partial.message.as_str();
                    tracing::warn!(
                        rejected,
                        reason,
                        "the OTLP collector reports a partial success"
                    );
                }
            }
            Err(_) => dropped.increment(count),
        }
        // One line for each outage, not for each request.
        match (&sent, failing) {
            (Err(error), false) => {
                tracing::warn!("failed to export spans; dropping them: {error:#}")
            }
            (Ok(_), true) => tracing::info!("the OTLP collector is accepting spans again"),
            _ => {}
        }
        failing = sent.is_err();
        if failing && *stops.borrow() {
            return;
        }
        if batch.len() < MAX_BATCH_SPANS && !spans.is_closed() {
            tokio::time::sleep(BATCH_DELAY).await;
        }
        batch.clear();
    }
}
