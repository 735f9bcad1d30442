//! Routes for calls: records, output, logs and call trees.

use std::time::Duration;

use faasm_api::calls::{CallView, CallsView, CancelledView, SubmittedView};
use faasm_types::id::{CallId, FunctionKey};
use serde::de::DeserializeOwned;
use ureq::BodyReader;

use super::ClusterClient;
use super::request::{RESPONSE_TIMEOUT, request};
use crate::exit::CliResult;

/// Selects the calls to list. The default selects the live calls.
#[derive(Default, Clone, Copy)]
pub struct CallQuery<'a> {
    /// Any of `queued`, `running`, `done`, `failed` and `all`.
    pub phases: &'a [&'a str],
    pub function: Option<&'a FunctionKey>,
    pub limit: Option<usize>,
    /// The cursor that the previous page returned.
    pub after: Option<&'a str>,
    /// Replaces the default timeout of the request.
    pub timeout: Option<Duration>,
}

impl ClusterClient {
    pub fn calls(&self, query: CallQuery<'_>) -> CliResult<CallsView> {
        let req = request("GET", "/v1/calls").list("phase", query.phases);
        let req = req.param("limit", query.limit).list("function", query.function);
        let timeout = query.timeout.unwrap_or(RESPONSE_TIMEOUT);
        self.json(req.param("after", query.after).timeout(timeout))
    }

    pub fn call(&self, call: &str) -> CliResult<CallView> {
        self.json(request("GET", format!("/v1/calls/{call}")))
    }

    /// Returns the record when the call completes, or after `wait`. `timeout` must exceed `wait`.
    pub fn await_call(&self, call: &str, wait: Duration, timeout: Duration) -> CliResult<CallView> {
        let req = request("GET", format!("/v1/calls/{call}")).duration("wait", Some(wait));
        self.json(req.timeout(timeout))
    }

    pub fn cancel_call(&self, call: &str) -> CliResult<CancelledView> {
        self.json(request("DELETE", format!("/v1/calls/{call}")).idempotent())
    }

    pub fn retry_call(&self, call: CallId) -> CliResult<SubmittedView> {
        self.json(request("POST", format!("/v1/calls/{call}/retry")))
    }

    /// With `allow_failed`, also returns the output of a job that failed.
    pub fn call_output(&self, call: &str, allow_failed: bool) -> CliResult<Vec<u8>> {
        let req = request("GET", format!("/v1/calls/{call}/output")).flag("failed", allow_failed);
        Ok(self.execute(req)?.into_body())
    }

    pub fn call_log(&self, call: &str) -> CliResult<Vec<u8>> {
        Ok(self.execute(request("GET", format!("/v1/calls/{call}/logs")))?.into_body())
    }

    /// Streams the log until the call completes. Reading fails after `timeout`.
    pub fn follow_log(&self, call: &str, timeout: Duration) -> CliResult<BodyReader<'static>> {
        let req = request("GET", format!("/v1/calls/{call}/logs?follow")).timeout(timeout);
        Ok(self.execute_streaming(req)?.into_body().into_reader())
    }

    /// `T` is `SpansView`, or `serde_json::Value` to keep fields that this version does not know.
    pub fn call_tree<T: DeserializeOwned>(&self, call: CallId) -> CliResult<T> {
        self.json(request("GET", format!("/v1/calls/{call}/tree")))
    }
}
