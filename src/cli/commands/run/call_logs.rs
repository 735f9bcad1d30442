//! Shows the logs of calls that other clients make to the function of `faasm dev`, and the
//! requests to an endpoint.

use std::collections::HashSet;
use std::io::{BufRead, BufReader, Read};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use faasm_api::calls::CallView;
use faasm_calls::MAX_JOB_DEADLINE;
use faasm_types::id::FunctionKey;

use crate::client::{CallQuery, ClusterClient, RESPONSE_TIMEOUT};
use crate::commands::calls::request_line;
use crate::exit::CliResult;
use crate::out;
use crate::out::table::{micros, or_dash};

/// Each poll queries all nodes.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Short, because file changes are not noticed during a poll.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);
/// Only this many of the newest calls are considered.
const MAX_LISTED_CALLS: usize = 100;
/// Further calls wait until a followed log ends.
const MAX_FOLLOWED: usize = 16;
/// Longer lines are split.
const MAX_LINE_BYTES: u64 = 64 << 10;

/// Finds new calls of a function and prints their logs to stderr, prefixing each line with the call
/// id.
pub struct CallLogs {
    client: Arc<ClusterClient>,
    function: Option<FunctionKey>,
    seen: HashSet<String>,
    skips_next: bool,
    followers: Vec<JoinHandle<()>>,
    last_poll: Instant,
}

impl CallLogs {
    pub fn new(client: ClusterClient) -> Self {
        Self {
            client: Arc::new(client),
            function: None,
            seen: HashSet::new(),
            skips_next: false,
            followers: Vec::new(),
            last_poll: Instant::now(),
        }
    }

    /// Follows the calls of this function that are made from now on.
    pub fn follow(&mut self, function: &FunctionKey) {
        self.function = Some(function.clone());
        self.seen.extend(self.list().unwrap_or_default());
    }

    /// Like [`Self::follow`], but keeps the unseen calls if the function is already being followed.
    pub fn keep_following(&mut self, function: &FunctionKey) {
        if self.function.as_ref() != Some(function) {
            self.follow(function);
        }
    }

    /// Skips the next new call, whose own client prints its log.
    pub fn skip_next(&mut self) {
        self.skips_next = true;
    }

    /// Checks for new calls if the poll interval has elapsed. A failed request is retried at the
    /// next poll.
    pub fn poll(&mut self) {
        if self.last_poll.elapsed() < POLL_INTERVAL {
            return;
        }
        self.last_poll = Instant::now();
        let Some(calls) = self.list() else { return };
        if self.seen.len() > 10 * MAX_LISTED_CALLS {
            self.seen.retain(|call| calls.contains(call));
        }
        self.followers.retain(|follower| !follower.is_finished());
        for call in calls {
            let is_new = self.followers.len() < MAX_FOLLOWED && self.seen.insert(call.clone());
            if is_new && !std::mem::take(&mut self.skips_next) {
                let client = self.client.clone();
                self.followers.push(std::thread::spawn(move || show(&client, &call)));
            }
        }
    }

    /// The ids of the newest root calls, oldest first.
    fn list(&self) -> Option<Vec<String>> {
        let (function, limit) = (Some(self.function.as_ref()?), Some(MAX_LISTED_CALLS));
        let timeout = Some(LIST_TIMEOUT);
        let query = CallQuery { phases: &["all"], function, limit, after: None, timeout };
        let calls = self.client.calls(query).ok()?.calls.into_iter().rev();
        Some(calls.filter(|call| call.call == call.root).map(|call| call.call).collect())
    }
}

fn show(client: &ClusterClient, call: &str) {
    let tag = format!("[{call:.8}]");
    let outcome = match print_log(client, call, &tag) {
        // The log of an endpoint already ends with the reason for a failure.
        Ok(CallView { http: Some(http), times, .. }) => {
            let request = request_line(&http).replace(char::is_control, " ");
            let took = micros(times.ended_us.saturating_sub(times.accepted_us));
            return out::note(format_args!("{tag} {request} {} {took}", or_dash(http.status)));
        }
        Ok(CallView { error: Some(error), .. }) => {
            format!("failed: {}: {}", error.code, error.detail)
        }
        Ok(CallView { result: Some(result), .. }) => format!("returned {result}"),
        Ok(_) => "is still running".to_owned(),
        Err(error) => format!("could not be followed: {error}"),
    };
    out::note(format_args!("{tag} call {call} {outcome}"));
}

/// Prints a call's log until it ends, and returns the call's record.
fn print_log(client: &ClusterClient, call: &str, tag: &str) -> CliResult<CallView> {
    let mut log = BufReader::new(client.follow_log(call, MAX_JOB_DEADLINE)?);
    let mut line = Vec::new();
    while matches!(log.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut line), Ok(1..)) {
        out::note(format_args!("{tag} {}", String::from_utf8_lossy(&line).trim_end()));
        line.clear();
    }
    client.await_call(call, Duration::from_secs(5), RESPONSE_TIMEOUT)
}
