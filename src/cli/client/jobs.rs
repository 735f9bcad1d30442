//! Routes for running MPI jobs: their stdin, their files, lazy uploads and suspension.

use std::path::Path;
use std::time::Duration;

use faasm_api::calls::{CallView, CancelledView, StdinView, SubmittedView};
use faasm_api::checkpoints::{LOG_ATTEMPT_HEADER, LOG_OFFSET_HEADER};
use faasm_api::files::{JobFilesView, WantedView};
use faasm_api::monitor::SpansView;
use faasm_api::query::encode;
use faasm_types::id::{BlobHash, CallId};
use faasm_wire::jobs::JobSignal;
use faasm_wire::jobs::lazy_upload::LazyPartId;
use ureq::BodyReader;

use super::ClusterClient;
use super::request::{TIMEOUT_MARGIN, request};
use super::streaming::BodySource;
use super::transport::{IncomingReply, header, parse_error};
use crate::exit::CliResult;

/// Storing the images of a large job takes minutes.
const SUSPEND_TIMEOUT: Duration = Duration::from_secs(3600);

/// An offset in the log of one attempt of a job with checkpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JobLogPosition {
    pub attempt: u32,
    pub offset: u64,
}

impl ClusterClient {
    pub fn jobs(&self, limit: usize) -> CliResult<SpansView> {
        self.json(request("GET", format!("/v1/jobs?limit={limit}")))
    }

    pub fn suspend_job(&self, call: CallId) -> CliResult<CallView> {
        self.json(request("POST", format!("/v1/calls/{call}/suspend")).timeout(SUSPEND_TIMEOUT))
    }

    pub fn resume_job(&self, call: &str) -> CliResult<CallView> {
        let req = request("POST", format!("/v1/calls/{call}/resume"));
        self.json(req.idempotent())
    }

    /// Returns the job that continues a failed one, or the job itself if it has not failed.
    pub fn continue_job(
        &self,
        call: CallId,
        timeout: Option<Duration>,
    ) -> CliResult<SubmittedView> {
        let req = request("POST", format!("/v1/calls/{call}/continue"));
        self.json(req.duration("timeout", timeout).idempotent())
    }

    /// Cancels a job after its ranks have handled SIGTERM.
    pub fn terminate_job(&self, call: &str, keeps_checkpoint: bool) -> CliResult<CancelledView> {
        let req = request("DELETE", format!("/v1/calls/{call}?sigterm"));
        self.json(req.flag("keep_checkpoint", keeps_checkpoint).idempotent())
    }

    pub fn signal_job(&self, call: &str, signal: JobSignal) -> CliResult<CallView> {
        self.json(
            request("POST", format!("/v1/calls/{call}/signal")).param("name", [signal.name()]),
        )
    }

    /// Streams the log until the current attempt ends, or for `timeout`. Also returns where the
    /// stream starts, which is before `from` if the log has rolled back.
    pub fn follow_job(
        &self,
        call: &str,
        from: JobLogPosition,
        timeout: Duration,
    ) -> CliResult<(JobLogPosition, BodyReader<'static>)> {
        let req = request("GET", format!("/v1/calls/{call}/logs?follow")).timeout(timeout);
        let req = req.param("attempt", [from.attempt]).param("offset", [from.offset]);
        let reply = self.execute_streaming(req)?;
        let attempt = header(&reply, LOG_ATTEMPT_HEADER).parse().map_err(parse_error)?;
        let offset = header(&reply, LOG_OFFSET_HEADER).parse().map_err(parse_error)?;
        Ok((JobLogPosition { attempt, offset }, reply.into_body().into_reader()))
    }

    /// Sends input for rank 0 from offset `at`; `end` closes it. The job may accept only a prefix.
    pub fn send_stdin(&self, call: &str, at: u64, bytes: &[u8], end: bool) -> CliResult<StdinView> {
        let req = request("PUT", format!("/v1/calls/{call}/stdin?at={at}")).idempotent();
        self.json(req.flag("end", end).body(bytes))
    }

    /// Lists the files that the ranks wrote, optionally only since an earlier listing.
    pub fn job_files(&self, call: &str, since: Option<u64>) -> CliResult<JobFilesView> {
        self.json(request("GET", format!("/v1/calls/{call}/files")).param("since", since))
    }

    pub fn read_job_file(&self, call: &str, path: &Path) -> CliResult<Vec<u8>> {
        Ok(self.execute(request("GET", file_url(call, path)))?.into_body())
    }

    pub fn download_job_file(&self, call: &str, path: &Path) -> CliResult<IncomingReply> {
        self.transfer(request("GET", file_url(call, path)), BodySource::Empty)
    }

    pub fn put_job_file(&self, call: &str, path: &Path, content: &[u8]) -> CliResult<()> {
        self.execute(request("PUT", file_url(call, path)).query("parents").body(content)).map(drop)
    }

    pub fn delete_job_files(&self, call: &str) -> CliResult<()> {
        self.execute(request("DELETE", format!("/v1/calls/{call}/files")).idempotent()).map(drop)
    }

    pub fn delete_job_file(&self, call: &str, path: &Path) -> CliResult<()> {
        self.execute(request("DELETE", file_url(call, path))).map(drop)
    }

    /// Waits up to `wait` for ranks to need parts of files that have not been uploaded yet.
    pub fn requested_parts(&self, call: &str, wait: Duration) -> CliResult<WantedView> {
        let req = request("GET", format!("/v1/calls/{call}/wanted")).duration("wait", Some(wait));
        self.json(req.timeout(wait + TIMEOUT_MARGIN))
    }

    /// Offers a part by its hash. The response lists the part unless the cluster has it cached.
    pub fn offer_part(&self, call: &str, id: LazyPartId, hash: BlobHash) -> CliResult<WantedView> {
        self.json(request("POST", format!("/v1/calls/{call}/wanted/{id}?hash={hash}")))
    }

    /// Uploads a part. With `keep`, the cluster caches it for later jobs.
    pub fn put_part(
        &self,
        call: &str,
        part: LazyPartId,
        bytes: &[u8],
        keep: bool,
    ) -> CliResult<WantedView> {
        let req = request("PUT", format!("/v1/calls/{call}/wanted/{part}")).idempotent();
        self.json(req.flag("keep", keep).body(bytes))
    }
}

pub fn file_url(call: &str, path: &Path) -> String {
    let parts = path.to_string_lossy();
    let parts =
        parts.split('/').filter(|part| !part.is_empty()).map(|part| format!("/{}", encode(part)));
    format!("/v1/calls/{call}/files{}", parts.collect::<String>())
}
