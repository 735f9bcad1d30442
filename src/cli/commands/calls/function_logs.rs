//! `faasm logs --all`: the logs of all root calls of a function, on any node.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Read};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use faasm_api::calls::{CallView, SummaryView};
use faasm_api::times::format_timestamp;
use faasm_calls::MAX_JOB_DEADLINE;
use faasm_types::id::FunctionKey;
use faasm_wire::calls::endpoint::is_server_error;
use serde_json::json;

use super::{fetch_pages, request_line};
use crate::client::{CallQuery, ClusterClient, follow};
use crate::exit::{CliError, CliResult, ExitCodes};
use crate::function::request::has_code;
use crate::out;
use crate::out::table::{micros, or_dash};

/// Each poll queries all nodes.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How far each listing reaches back before the newest known call, for clock skew between nodes.
const OVERLAP_US: u64 = 5_000_000;
const PAGE_SIZE: usize = 250;
/// The logs of further running calls are printed when those complete.
const MAX_STREAMS: usize = 32;
/// Longer lines are split.
const MAX_LINE_BYTES: u64 = 64 << 10;

pub struct FunctionLogs {
    pub client: ClusterClient,
    pub function: FunctionKey,
    pub only_failed: bool,
    pub json: bool,
}

/// The calls that a follower has seen.
#[derive(Default)]
struct KnownCalls {
    /// Listings ignore completed calls that were requested before this.
    since_us: u64,
    /// The calls that have been printed or are being streamed, with the times of their requests.
    handled: HashMap<String, u64>,
    /// The calls that were active at the last poll, and are not being streamed.
    waiting: Vec<SummaryView>,
}

/// The printing methods return `false` once stdout is closed.
impl FunctionLogs {
    /// Prints the logs of the latest completed calls.
    pub fn print_last(&self, count: usize) -> CliResult<()> {
        for call in self.latest(count)? {
            if !self.print_call(&call.call)? {
                break;
            }
        }
        Ok(())
    }

    /// Prints the logs of the latest completed calls, and then those of active and new ones.
    pub fn follow(self, count: usize) -> CliResult<()> {
        let mut known = KnownCalls::default();
        let newest = self.client.calls(CallQuery { limit: Some(1), ..self.query(&["all"]) })?;
        known.since_us =
            newest.calls.first().map_or(0, |it| it.since_us.saturating_sub(OVERLAP_US));
        let earlier = self.list_since(&["done", "failed"], known.since_us)?;
        known.handled.extend(earlier.into_iter().map(|call| (call.call, call.since_us)));
        known.waiting = self.latest(count)?;
        known.waiting.iter().for_each(|call| _ = known.handled.remove(&call.call));
        out::note(format_args!("faasm: following the calls of {}", self.function));

        let (logs, mut streams, mut is_failing) = (Arc::new(self), Vec::new(), false);
        loop {
            match logs.poll(&mut known, &mut streams) {
                Ok(true) => is_failing = false,
                Ok(false) => return Ok(()),
                Err(error) if !is_transient(&error) => return Err(error),
                Err(error) => {
                    if !std::mem::replace(&mut is_failing, true) {
                        out::note(format_args!("faasm: warning: {error}; retrying"));
                    }
                }
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn poll(
        self: &Arc<Self>,
        known: &mut KnownCalls,
        streams: &mut Vec<JoinHandle<CliResult<bool>>>,
    ) -> CliResult<bool> {
        for stream in streams.extract_if(.., |stream| stream.is_finished()) {
            if !stream.join().expect("printing a log does not panic")? {
                return Ok(false);
            }
        }
        let mut calls = self.list_since(&["all"], known.since_us)?;
        // Listed second, so that a call that is missing here has completed.
        let active = self.list_since(&["queued", "running"], 0)?;
        let newest_us = calls.first().map_or(0, |call| call.since_us);
        let is_running: HashMap<_, _> =
            active.iter().map(|call| (call.call.clone(), call.phase == "running")).collect();
        calls.extend(active.into_iter().chain(known.waiting.drain(..)));
        calls.retain(|call| !known.handled.contains_key(&call.call));
        calls.sort_by(|a, b| (a.since_us, &a.call).cmp(&(b.since_us, &b.call)));
        calls.dedup_by(|a, b| a.call == b.call);
        for call in calls {
            let status = call.http.as_ref().and_then(|http| http.status);
            match is_running.get(&call.call) {
                Some(true) if !self.only_failed && streams.len() < MAX_STREAMS => {
                    let (logs, id) = (self.clone(), call.call.clone());
                    streams.push(std::thread::spawn(move || logs.stream_call(&id)));
                }
                Some(_) => {
                    known.waiting.push(call);
                    continue;
                }
                None if self.is_omitted(call.result, status) || self.print_call(&call.call)? => {}
                None => return Ok(false),
            }
            known.handled.insert(call.call, call.since_us);
        }
        known.since_us = known.since_us.max(newest_us.saturating_sub(OVERLAP_US));
        known.handled.retain(|call, at| *at >= known.since_us || is_running.contains_key(call));
        Ok(true)
    }

    fn query<'a>(&'a self, phases: &'a [&'a str]) -> CallQuery<'a> {
        CallQuery {
            phases,
            function: Some(&self.function),
            limit: Some(PAGE_SIZE),
            ..CallQuery::default()
        }
    }

    /// The latest completed calls, oldest first. Without any, checks that the function exists.
    fn latest(&self, count: usize) -> CliResult<Vec<SummaryView>> {
        let phases: &[&str] = if self.only_failed { &["failed"] } else { &["done", "failed"] };
        let calls = fetch_pages(&self.client, self.query(phases), None, count.max(1))?.calls;
        if calls.is_empty() {
            self.client.function(&self.function)?;
        }
        Ok(calls.into_iter().take(count).rev().collect())
    }

    /// Newest first.
    fn list_since(&self, phases: &[&str], since_us: u64) -> CliResult<Vec<SummaryView>> {
        let (mut calls, mut after) = (Vec::new(), None::<String>);
        loop {
            let page =
                self.client.calls(CallQuery { after: after.as_deref(), ..self.query(phases) })?;
            after = page.next.filter(|_| page.calls.iter().all(|call| call.since_us >= since_us));
            calls.extend(page.calls.into_iter().filter(|call| call.since_us >= since_us));
            if after.is_none() {
                return Ok(calls);
            }
        }
    }

    fn is_omitted(&self, result: Option<i32>, status: Option<u16>) -> bool {
        self.only_failed && result == Some(0) && !status.is_some_and(is_server_error)
    }

    fn print_call(&self, call: &str) -> CliResult<bool> {
        let Some(record) = or_warn(call, follow::final_record(&self.client, call)) else {
            return Ok(true);
        };
        let status = record.http.as_ref().and_then(|http| http.status);
        if self.is_omitted(record.result.map(i32::from), status) {
            return Ok(true);
        }
        let log = (record.log_bytes > 0).then(|| or_warn(call, self.client.call_log(call)));
        let log = log.flatten().unwrap_or_default();
        Ok(self.print_lines(call, &log[..])? && self.print_outcome(&record)?)
    }

    fn stream_call(&self, call: &str) -> CliResult<bool> {
        if let Some(log) = or_warn(call, self.client.follow_log(call, MAX_JOB_DEADLINE))
            && !self.print_lines(call, BufReader::new(log))?
        {
            return Ok(false);
        }
        let record = or_warn(call, follow::final_record(&self.client, call));
        record.map_or(Ok(true), |record| self.print_outcome(&record))
    }

    fn print_lines(&self, call: &str, mut log: impl BufRead) -> CliResult<bool> {
        let mut line = Vec::new();
        while let Some(1..) =
            or_warn(call, log.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut line))
        {
            let text = String::from_utf8_lossy(line.strip_suffix(b"\n").unwrap_or(&line));
            let text = match self.json {
                true => format!("{}\n", json!({ "call": call, "line": text })),
                false => format!("[{call:.8}] {text}\n"),
            };
            if !out::try_write(text.as_bytes())? {
                return Ok(false);
            }
            line.clear();
        }
        Ok(true)
    }

    fn print_outcome(&self, record: &CallView) -> CliResult<bool> {
        let CallView { call, times, .. } = record;
        if self.json {
            return out::try_write(
                format!("{}\n", json!({ "call": call, "record": record })).as_bytes(),
            );
        }
        let time = format_timestamp(record.requested_us.saturating_mul(1000));
        let mut words = vec![format!("{time:.23}Z")];
        words
            .extend(record.http.iter().flat_map(|http| [request_line(http), or_dash(http.status)]));
        match (&record.error, record.result) {
            (Some(error), _) => words.push(format!("failed with {}", error.code)),
            (None, Some(0)) if record.http.is_some() => {}
            (None, Some(result)) => words.push(format!("returned {result}")),
            (None, None) => words.push("is still running".to_owned()),
        }
        words.extend(
            times.ended_us.checked_sub(times.accepted_us).map(|us| format!("in {}", micros(us))),
        );
        out::try_write(format!("[{call:.8}] {} (call {call})\n", words.join(" ")).as_bytes())
    }
}

/// Whether a listing failed because a node is down or busy.
fn is_transient(error: &CliError) -> bool {
    error.exit == ExitCodes::Unreachable
        || ["FAASM_EUNAVAILABLE", "FAASM_EFULL", "FAASM_EQUOTA", "FAASM_ETIMEDOUT"]
            .into_iter()
            .any(|code| has_code(error, code))
}

/// One log that has expired or was lost must not hide the others.
fn or_warn<T>(call: &str, result: Result<T, impl std::fmt::Display>) -> Option<T> {
    let warn =
        |error| out::note(format_args!("faasm: warning: failed to read call {call}: {error}"));
    result.map_err(warn).ok()
}
