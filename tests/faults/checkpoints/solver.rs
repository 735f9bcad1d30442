//! Runs `checkpoint_steps.c` over HTTP, and compares its results with those of a plain job.

use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm::api::calls::{CallView, SubmittedView};
use faasm::api::checkpoints::CheckpointsView;
use faasm::wire::jobs::bundle;
use faasm_testkit::client::{HttpRequest, Response, agent};
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::wait::wait_for;

/// Covers an election, a failover and a compilation on a busy machine.
pub const RESTART_TIMEOUT: Duration = Duration::from_secs(120);
/// A record with a long history is expensive to poll.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
pub const FUNCTION: &str = "/v1/functions/alice/solver";

type Transport = dyn Fn(&HttpRequest<'_>) -> Result<Response, ureq::Error> + Send + Sync;

pub struct Gateway(pub Box<Transport>);

pub struct SolverJob<'a> {
    gateway: &'a Gateway,
    pub call: String,
    mib: u32,
    /// The value whose creation ends the job.
    stop_key: String,
}

impl Gateway {
    pub fn new(base: &str) -> Self {
        let (base, agent) = (base.to_owned(), agent());
        Self(Box::new(move |request| request.send(&agent, &base)))
    }

    /// Repeats a request while the cluster is unavailable.
    pub fn send(&self, line: &str, body: &[u8]) -> Response {
        self.send_with(line, body, &[])
    }

    fn send_with(&self, line: &str, body: &[u8], headers: &[(&str, &str)]) -> Response {
        wait_for(line, RESTART_TIMEOUT, || {
            let response = self.0(&HttpRequest::new(line, body, headers));
            response.ok().filter(|response| response.status != 503)
        })
    }

    #[track_caller]
    pub fn expect(&self, line: &str, body: &[u8]) -> Response {
        let response = self.send(line, body);
        assert!(response.status < 300, "{line}: {}", response.text());
        response
    }

    pub fn upload(&self, headers: &[(&str, &str)]) {
        let module = guest_bytes("mpi/checkpoint_steps");
        let response = self.send_with(&format!("PUT {FUNCTION}"), &module, headers);
        assert_eq!(response.status, 200, "{}", response.text());
    }

    /// Starts ranks of this size, by default four, which run until [`SolverJob::finish`].
    pub fn start(&self, mib: u32, options: &str) -> SolverJob<'_> {
        self.submit(mib, format!("stop-{}", faasm::clock::now_us()), options)
    }

    fn submit(&self, mib: u32, stop_key: String, options: &str) -> SolverJob<'_> {
        let ranks = if options.contains("mpi=") { "" } else { "mpi=4&" };
        let query = format!("{ranks}map_by=node&arg={mib}&arg={stop_key}&{options}");
        let key = faasm::clock::now_us().to_string();
        let line = format!("POST {FUNCTION}/invoke?async&{query}");
        let submitted: SubmittedView =
            self.send_with(&line, b"", &[("Idempotency-Key", &key)]).json();
        SolverJob { gateway: self, call: submitted.call, mib, stop_key }
    }
}

impl SolverJob<'_> {
    pub fn through(self, gateway: &Gateway) -> SolverJob<'_> {
        let Self { call, mib, stop_key, .. } = self;
        SolverJob { gateway, call, mib, stop_key }
    }

    pub fn get(&self, suffix: &str) -> Response {
        self.gateway.expect(&format!("GET /v1/calls/{}{suffix}", self.call), b"")
    }

    pub fn record(&self) -> CallView {
        self.get("").json()
    }

    /// Suspends or resumes the job.
    #[track_caller]
    pub fn post(&self, action: &str) -> CallView {
        self.gateway.expect(&format!("POST /v1/calls/{}/{action}", self.call), b"").json()
    }

    /// Cancels the job like SIGTERM to `mpirun`, and returns its history.
    pub fn terminate(&self) -> CheckpointsView {
        self.gateway
            .expect(&format!("DELETE /v1/calls/{}?sigterm&keep_checkpoint", self.call), b"");
        self.wait_for_end().checkpoints.expect("the job has a history")
    }

    /// Submits the job that continues this one, which has failed.
    #[track_caller]
    pub fn continued(&self) -> Self {
        let line = format!("POST /v1/calls/{}/continue", self.call);
        let SubmittedView { call } = self.gateway.expect(&line, b"").json();
        Self { gateway: self.gateway, call, mib: self.mib, stop_key: self.stop_key.clone() }
    }

    #[track_caller]
    pub fn wait_for(
        &self,
        what: &str,
        is_met: impl Fn(&CheckpointsView) -> bool,
    ) -> CheckpointsView {
        // This deadline comes first, so that a failure shows the record.
        let deadline = Instant::now() + RESTART_TIMEOUT;
        wait_for(what, 2 * RESTART_TIMEOUT, || {
            std::thread::sleep(POLL_INTERVAL);
            let record = self.record();
            assert!(Instant::now() < deadline, "timed out before {what}: {record:?}");
            assert!(record.phase != "done", "the job ended before {what}: {record:?}");
            record.checkpoints.filter(|history| record.node.is_some() && is_met(history))
        })
    }

    pub fn wait_for_end(&self) -> CallView {
        wait_for("the job ends", RESTART_TIMEOUT, || {
            Some(self.get("?wait=5s").json::<CallView>()).filter(|record| record.phase == "done")
        })
    }

    /// The log and the files of a job that succeeds.
    fn results(&self) -> (String, Vec<(String, Bytes)>) {
        let (record, log) = (self.wait_for_end(), self.get("/logs").text());
        assert_eq!(record.result, Some(0), "{record:?}\n{log}");
        (log, bundle::files(&self.get("/output").body.into()).expect("the output is a bundle"))
    }

    pub fn stop(&self) {
        self.gateway.expect(&format!("PUT /v1/state/alice/{}", self.stop_key), b"stop");
    }

    /// Ends the job, and checks that a job without checkpoints gets the same results.
    pub fn finish(&self) {
        self.stop();
        let (log, files) = self.results();
        let steps = log.lines().count().to_string();
        let (expected_log, expected_files) =
            self.gateway.submit(self.mib, steps, "retries=3").results();
        assert_eq!(log, expected_log);
        assert_eq!((files.len(), expected_files.len()), (8, 8));
        for (file, expected) in files.iter().zip(&expected_files) {
            assert!(file == expected, "{} differs", file.0);
        }
    }
}
