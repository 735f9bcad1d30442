//! The gateway's metrics. Handles are looked up once, not per request.

use std::time::Instant;

use metrics::{Counter, Gauge, Histogram};

pub const REQUESTS: &str = "faasm_http_requests_total";
pub const REQUEST_SECONDS: &str = "faasm_http_request_seconds";
pub const REQUESTS_IN_FLIGHT: &str = "faasm_http_requests_under_way";
pub const LAST_BACKUP: &str = "faasm_backup_last_success_timestamp_seconds";
pub const CONNECTIONS: &str = "faasm_http_connections";
pub const CONNECTIONS_REJECTED: &str = "faasm_http_connections_refused_total";
pub const REQUESTS_ABANDONED: &str = "faasm_http_requests_abandoned_total";
pub const RESPONSES_ABORTED: &str = "faasm_http_responses_aborted_total";
pub const CERTIFICATE_EXPIRY: &str = "faasm_tls_certificate_expiry_timestamp_seconds";
pub const CERTIFICATE_RELOAD_FAILED: &str = "faasm_tls_certificate_reload_failed";
pub const AUTH_REJECTED: &str = "faasm_auth_rejected_total";
pub const JOB_FILE_BYTES: &str = "faasm_job_files_received_bytes_total";

/// Registers the metrics' descriptions.
pub fn describe() {
    metrics::describe_counter!(REQUESTS, "HTTP requests completed, by route and status class");
    metrics::describe_histogram!(
        REQUEST_SECONDS,
        "Time from receiving a request head to the response, in seconds"
    );
    metrics::describe_gauge!(REQUESTS_IN_FLIGHT, "HTTP requests in flight");
    metrics::describe_gauge!(
        LAST_BACKUP,
        "When a backup through this node was last stored, in Unix time"
    );
    metrics::describe_gauge!(CONNECTIONS, "Open HTTP connections");
    metrics::describe_counter!(
        CONNECTIONS_REJECTED,
        "HTTP connections rejected at a connection limit"
    );
    metrics::describe_counter!(
        RESPONSES_ABORTED,
        "Responses of endpoints that failed after their head"
    );
    metrics::describe_gauge!(
        CERTIFICATE_EXPIRY,
        "When the operator's certificate for a listener expires, in seconds since 1970"
    );
    metrics::describe_gauge!(
        CERTIFICATE_RELOAD_FAILED,
        "1 while the files of the operator's certificate are unusable, otherwise 0"
    );
    metrics::describe_counter!(AUTH_REJECTED, "Requests with an invalid, expired or revoked token");
    // An alert on an increase needs the series to start at zero.
    metrics::counter!(AUTH_REJECTED).increment(0);
    metrics::describe_counter!(JOB_FILE_BYTES, "Bytes of files uploaded on demand to running jobs");
    metrics::describe_counter!(
        REQUESTS_ABANDONED,
        "HTTP requests whose client disconnected before the response"
    );
}

/// The category of a request, for metrics and admission control.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RouteKind {
    Invoke,
    Functions,
    Calls,
    /// Values, locks and shards.
    State,
    Nodes,
    /// Health, readiness and metrics, which are exempt from the request limits.
    Monitoring,
    /// Any request to the web listener.
    Endpoint,
    Other,
}

impl RouteKind {
    const ALL: [(Self, &'static str); 8] = [
        (Self::Invoke, "invoke"),
        (Self::Functions, "functions"),
        (Self::Calls, "calls"),
        (Self::State, "state"),
        (Self::Nodes, "nodes"),
        (Self::Monitoring, "watch"),
        (Self::Endpoint, "endpoint"),
        (Self::Other, "other"),
    ];

    pub fn from_path(path: &str) -> Self {
        match path.strip_prefix("/v1/") {
            Some(rest) if rest.starts_with("functions") => match is_invocation(rest) {
                true => Self::Invoke,
                false => Self::Functions,
            },
            Some(rest) if rest.starts_with("calls") => Self::Calls,
            Some(rest) if rest.starts_with("state/") || rest.starts_with("value-") => Self::State,
            Some("locks" | "shards") => Self::State,
            Some("nodes" | "nodes/usage" | "nodes/redundancy") => Self::Nodes,
            None if matches!(path, "/healthz" | "/readyz" | "/metrics") => Self::Monitoring,
            _ => Self::Other,
        }
    }
}

/// Whether `functions/…` starts a call, as opposed to naming a function called `call`.
fn is_invocation(path: &str) -> bool {
    path.ends_with("/invoke") || matches!(path.split('/').nth(3), Some("call" | "messages"))
}

pub struct HttpMetrics {
    routes: Vec<RouteMetrics>,
    abandoned: Counter,
    in_flight: Gauge,
    pub connections: Gauge,
    pub rejected_connections: Counter,
}

const STATUS_CLASSES: [&str; 4] = ["2xx", "3xx", "4xx", "5xx"];

/// The index of a status in [`STATUS_CLASSES`].
fn status_class_index(status: u16) -> Option<usize> {
    usize::from(status / 100).checked_sub(2).filter(|class| *class < STATUS_CLASSES.len())
}

struct RouteMetrics {
    seconds: Histogram,
    /// Indexed by [`status_class_index`].
    classes: [Counter; STATUS_CLASSES.len()],
}

impl HttpMetrics {
    /// Looks up the handles in the currently installed recorder.
    pub fn new() -> Self {
        let route_metrics = |name: &'static str| RouteMetrics {
            seconds: metrics::histogram!(REQUEST_SECONDS, "route" => name),
            classes: STATUS_CLASSES
                .map(|class| metrics::counter!(REQUESTS, "route" => name, "status" => class)),
        };
        Self {
            routes: RouteKind::ALL.iter().map(|(_, name)| route_metrics(name)).collect(),
            abandoned: metrics::counter!(REQUESTS_ABANDONED),
            in_flight: metrics::gauge!(REQUESTS_IN_FLIGHT),
            connections: metrics::gauge!(CONNECTIONS),
            rejected_connections: metrics::counter!(CONNECTIONS_REJECTED),
        }
    }

    /// Starts timing a request. The caller reports the status to the returned guard.
    pub fn begin(&self, route: RouteKind) -> TimedRequest<'_> {
        self.in_flight.increment(1.0);
        TimedRequest { metrics: self, route, started: Instant::now(), status: 0 }
    }
}

impl Default for HttpMetrics {
    fn default() -> Self {
        Self::new()
    }
}

/// A request in flight. It is counted on drop, as abandoned if it has no status.
pub struct TimedRequest<'a> {
    metrics: &'a HttpMetrics,
    route: RouteKind,
    started: Instant,
    status: u16,
}

impl TimedRequest<'_> {
    pub fn complete(mut self, status: u16) {
        self.status = status;
    }
}

impl Drop for TimedRequest<'_> {
    fn drop(&mut self) {
        self.metrics.in_flight.decrement(1.0);
        let index = RouteKind::ALL.iter().position(|(route, _)| *route == self.route);
        let Some(route) = index.and_then(|index| self.metrics.routes.get(index)) else { return };
        match status_class_index(self.status).and_then(|class| route.classes.get(class)) {
            None => self.metrics.abandoned.increment(1),
            Some(counter) => {
                counter.increment(1);
                route.seconds.record(self.started.elapsed().as_secs_f64());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_have_routes() {
        let cases = [
            ("/v1/functions/a/b/invoke", RouteKind::Invoke),
            ("/v1/functions/a/b", RouteKind::Functions),
            ("/v1/functions", RouteKind::Functions),
            ("/v1/calls/00/output", RouteKind::Calls),
            ("/v1/state/a/b", RouteKind::State),
            ("/v1/state/a/healthz/invoke", RouteKind::State),
            ("/v1/nodes", RouteKind::Nodes),
            ("/healthz", RouteKind::Monitoring),
            ("/metrics", RouteKind::Monitoring),
            ("/", RouteKind::Other),
            ("/v1/else", RouteKind::Other),
        ];
        for (path, route) in cases {
            assert_eq!(RouteKind::from_path(path), route, "{path}");
        }
    }

    #[test]
    fn a_request_is_counted_once_with_its_status_or_as_abandoned() {
        let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
        let handle = recorder.handle();
        metrics::with_local_recorder(&recorder, || {
            let metrics = HttpMetrics::new();
            metrics.begin(RouteKind::Invoke).complete(200);
            metrics.begin(RouteKind::State).complete(304);
            metrics.begin(RouteKind::Calls).complete(404);
            metrics.begin(RouteKind::Nodes).complete(503);
            drop(metrics.begin(RouteKind::Invoke));
        });
        let text = handle.render();
        for line in [
            "faasm_http_requests_total{route=\"invoke\",status=\"2xx\"} 1",
            "faasm_http_requests_total{route=\"state\",status=\"3xx\"} 1",
            "faasm_http_requests_total{route=\"calls\",status=\"4xx\"} 1",
            "faasm_http_requests_total{route=\"nodes\",status=\"5xx\"} 1",
            "faasm_http_requests_abandoned_total 1",
            "faasm_http_requests_under_way 0",
            "faasm_http_request_seconds_count{route=\"invoke\"} 1",
        ] {
            assert!(text.contains(line), "no `{line}` in\n{text}");
        }
    }
}
