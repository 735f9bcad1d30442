//! Serves the requests that faasmctl sends to Faasm's planner. Each invocation becomes a durable call.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use faasm_api::calls::CallView;
use faasm_api::monitor::ClusterUsageView;
use faasm_calls::MAX_DEADLINE;
use faasm_jobs::{HostSpec, QueueOptions};
use faasm_types::id::{FunctionKey, NodeId};
use faasm_wire::jobs::bundle;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::messages::{
    AvailableHost, AvailableHosts, BatchRequest, BatchStatus, CallRequest, CallResult,
    PlannerRequest,
};
use super::uploads::Uploads;
use crate::client::{ClusterClient, InvokeOptions, MpiOptions};
use crate::exit::{CliError, CliResult, file_error};
use crate::out;

/// The batches whose results were not fetched yet, and the placements that were not used yet.
const MAX_BATCHES: usize = 100_000;
/// While the cluster is unavailable for less than this, a batch is reported as still running.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// Faasm's result for a call that has failed without returning one.
const FAILED: i32 = 1;

#[derive(Clone)]
struct SubmittedCall {
    message_id: i32,
    function: FunctionKey,
    call: String,
    /// The node of each rank, if the client has chosen them.
    rank_nodes: Vec<NodeId>,
}

impl SubmittedCall {
    fn failure(&self, app_id: i32) -> CallResult {
        CallResult {
            id: self.message_id,
            app_id,
            user: self.function.user.to_string(),
            function: self.function.name.to_string(),
            return_value: FAILED,
            ..CallResult::default()
        }
    }
}

struct SubmittedBatch {
    calls: Vec<SubmittedCall>,
    /// Since when its polls have failed.
    outage_start: Option<Instant>,
}

#[derive(Default)]
struct PlannerState {
    /// The client's own ids are short random numbers, so batches get new ones.
    last_id: i32,
    batches: BTreeMap<i32, SubmittedBatch>,
    /// The node of each call or rank, by the client's id of a batch that it is about to start.
    placements: VecDeque<(i32, Vec<NodeId>)>,
}

pub struct Planner {
    client: ClusterClient,
    uploads: Uploads,
    state: Mutex<PlannerState>,
}

impl Planner {
    pub fn new(client: ClusterClient, uploads: Uploads) -> Self {
        Self { client, uploads, state: Mutex::default() }
    }

    /// Returns the reply to the request in a file.
    pub fn handle(&self, body: &Path) -> CliResult<String> {
        let request: PlannerRequest = parse(&std::fs::read(body).map_err(file_error(body))?)?;
        let batch = || parse::<BatchRequest>(request.payload.as_bytes());
        match request.http_type.as_str() {
            "EXECUTE_BATCH" => encode(&self.execute(&batch()?)?),
            "EXECUTE_BATCH_STATUS" => encode(&self.status(batch()?.app_id)?),
            "GET_AVAILABLE_HOSTS" => encode(&self.hosts()?),
            "PRELOAD_SCHEDULING_DECISION" => self.preload(&batch()?).map(|()| String::new()),
            "FLUSH_EXECUTORS" | "FLUSH_AVAILABLE_HOSTS" | "FLUSH_SCHEDULING_STATE" | "RESET" => {
                Ok("Nothing needs to be flushed, because uploads take effect at once".to_owned())
            }
            other => Err(CliError::usage(format!("the proxy does not support {other}"))),
        }
    }

    fn hosts(&self) -> CliResult<AvailableHosts> {
        let nodes = self.client.node_usage::<ClusterUsageView>()?.nodes.into_iter();
        let hosts = nodes.filter(|node| !node.member.draining).filter_map(|node| {
            let resources = node.resources?;
            let used_slots = (resources.cores_used.ceil() as u64).min(resources.cores);
            Some(AvailableHost { ip: node.member.node, slots: resources.cores, used_slots })
        });
        Ok(AvailableHosts { hosts: hosts.collect() })
    }

    fn preload(&self, batch: &BatchRequest) -> CliResult<()> {
        let node = |message: &CallRequest| {
            let host = &message.executed_host;
            host.parse().map_err(|_| CliError::usage(format!("{host} is not a node, such as n1")))
        };
        let nodes = batch.messages.iter().map(node).collect::<CliResult<_>>()?;
        let placements = &mut self.state.lock().placements;
        placements.truncate(MAX_BATCHES - 1);
        placements.push_front((batch.app_id, nodes));
        Ok(())
    }

    fn execute(&self, batch: &BatchRequest) -> CliResult<BatchStatus> {
        let nodes = {
            let mut state = self.state.lock();
            if state.batches.len() >= MAX_BATCHES {
                return Err(CliError::usage(format!("{MAX_BATCHES} batches await their results")));
            }
            let found = state.placements.iter().position(|(id, _)| *id == batch.app_id);
            found.and_then(|at| state.placements.remove(at)).unwrap_or_default().1
        };
        let mut calls = Vec::new();
        for (index, message) in batch.messages.iter().enumerate() {
            match self.submit(message, nodes.get(index..).unwrap_or_default()) {
                Ok(call) => calls.push(call),
                Err(error) if calls.is_empty() => return Err(error),
                Err(error) => {
                    let started = calls.len();
                    return Err(error.with_note(&format!(
                        "the first {started} calls of the batch were started; see `faasm ps`"
                    )));
                }
            }
        }
        let mut state = self.state.lock();
        state.last_id = state.last_id % i32::MAX + 1;
        let app_id = state.last_id;
        state.batches.insert(app_id, SubmittedBatch { calls, outage_start: None });
        Ok(BatchStatus { app_id, ..BatchStatus::default() })
    }

    /// `nodes` starts with the node of this call, or has one for each rank. It may be empty.
    fn submit(&self, message: &CallRequest, nodes: &[NodeId]) -> CliResult<SubmittedCall> {
        if message.python {
            let reason = "the proxy does not run Python functions; use `faasm invoke`";
            return Err(CliError::usage(reason));
        }
        let function =
            FunctionKey::new(&message.user, &message.function).map_err(CliError::usage)?;
        let input = STANDARD.decode(&message.input_data);
        let input = input.map_err(|error| CliError::usage(format!("input_data: {error}")))?;
        let args: &[_] = &Vec::from_iter(message.cmdline.split_whitespace().map(str::to_owned));
        let submitted = if message.mpi_world_size == 0 {
            self.uploads.warn_about_invisible_files(&function.user);
            let node = nodes.first().copied();
            let options = InvokeOptions { detached: true, node, args, ..Default::default() };
            self.client.submit(&function, &options, &input)?
        } else {
            let options = MpiOptions {
                ranks: message.mpi_world_size,
                map_by: None,
                hosts: &host_list(nodes)?,
                tag_output: false,
                has_more_stdin: false,
                retries: None,
                queue: QueueOptions::default(),
                timeout: MAX_DEADLINE,
                trace: None,
                args,
            };
            self.client.submit_job(&function, &options, None, &self.uploads.job_input(&input)?)?
        };
        out::note(format_args!("faasm: started {function} as call {}", submitted.call));
        let rank_nodes = nodes.iter().copied().take(message.mpi_world_size as usize).collect();
        Ok(SubmittedCall { message_id: message.id, function, call: submitted.call, rank_nodes })
    }

    /// faasmctl would take an error for an empty result, so a batch whose outcome is unknown fails.
    fn status(&self, app_id: i32) -> CliResult<BatchStatus> {
        let unknown = || CliError::usage(format!("batch {app_id} is unknown"));
        let calls = self.state.lock().batches.get(&app_id).ok_or_else(unknown)?.calls.clone();
        let results = self.results(app_id, &calls);
        let mut state = self.state.lock();
        let outage_start = &mut state.batches.get_mut(&app_id).ok_or_else(unknown)?.outage_start;
        let results = match results {
            Ok(results) => {
                *outage_start = None;
                results
            }
            Err(error)
                if error.is_transient()
                    && outage_start.get_or_insert_with(Instant::now).elapsed() < OUTAGE_TIMEOUT =>
            {
                None
            }
            Err(error) => {
                let failed = |submitted: &SubmittedCall| CallResult {
                    output: format!("The outcome of call {} is unknown: {error}", submitted.call),
                    ..submitted.failure(app_id)
                };
                Some(calls.iter().map(failed).collect())
            }
        };
        let finished = results.is_some();
        if finished {
            state.batches.remove(&app_id);
        }
        Ok(BatchStatus { app_id, finished, message_results: results.unwrap_or_default() })
    }

    /// Returns `None` until all calls have completed.
    fn results(&self, app_id: i32, calls: &[SubmittedCall]) -> CliResult<Option<Vec<CallResult>>> {
        let mut records = Vec::new();
        // The last call is the most likely to be still running.
        for submitted in calls.iter().rev() {
            let record = self.client.call(&submitted.call)?;
            if record.phase != "done" {
                return Ok(None);
            }
            records.push(record);
        }
        let mut results = Vec::new();
        for (submitted, record) in calls.iter().zip(records.iter().rev()) {
            let result = CallResult {
                return_value: record.result.map_or(FAILED, i32::from),
                output: self.output(record)?,
                started_ms: match record.times.started_us {
                    0 => record.times.ended_us / 1000,
                    started_us => started_us / 1000,
                },
                ended_ms: record.times.ended_us / 1000,
                executed_host: record.node.clone().unwrap_or_default(),
                ..submitted.failure(app_id)
            };
            results.extend(for_each_rank(result, record, &submitted.rank_nodes));
        }
        Ok(Some(results))
    }

    /// The output of a call or, if it has none, what it has printed. An error follows that.
    fn output(&self, record: &CallView) -> CliResult<String> {
        let mut output = Vec::new();
        if record.result.is_some() && record.output_bytes > 0 {
            output = self.client.call_output(&record.call, false)?;
        }
        if record.job.is_some() && output.starts_with(bundle::MAGIC) {
            output = output_of_rank_zero(&output.into(), &record.call)?;
        }
        if output.is_empty() && record.log_bytes > 0 {
            output = self.client.call_log(&record.call)?;
        }
        let mut text = String::from_utf8(output).unwrap_or_else(|error| {
            let call = &record.call;
            out::note(format_args!(
                "faasm: warning: faasmctl takes only UTF-8; `faasm output {call}` and \
                 `faasm logs {call}` print the exact bytes"
            ));
            String::from_utf8_lossy(error.as_bytes()).into_owned()
        });
        if let Some(error) = &record.error {
            text += &format!("\nCall {} failed: {}: {}", record.call, error.code, error.detail);
        }
        Ok(text)
    }
}

/// Extracts the output from the results of a job, and says how to get any files among them.
fn output_of_rank_zero(results: &Bytes, call: &str) -> CliResult<Vec<u8>> {
    let invalid =
        |reason| CliError::local(format!("the results of job {call} are invalid: {reason}"));
    let members = bundle::members(results).map_err(invalid)?;
    if members.iter().any(|it| ![bundle::OUTPUT, bundle::REMOVED].contains(&it.path.as_str())) {
        out::note(format_args!("faasm: `faasm output {call} --save DIR` gets the job's files"));
    }
    let output = members.into_iter().find(|member| member.path == bundle::OUTPUT);
    Ok(output.map(|member| member.content.into()).unwrap_or_default())
}

/// Faasm reports each rank of a job. The first one has the whole output. A record says only how many
/// ranks each node had, so their nodes are known only if there is one, or if the client chose them.
fn for_each_rank(mut result: CallResult, record: &CallView, chosen: &[NodeId]) -> Vec<CallResult> {
    let Some(job) = &record.job else { return vec![result] };
    let mut output = Some(std::mem::take(&mut result.output));
    let of_rank = |mpi_rank: u32| CallResult {
        output: output.take().unwrap_or_default(),
        executed_host: match &job.nodes[..] {
            [only] => only.node.clone(),
            _ => chosen.get(mpi_rank as usize).map(NodeId::to_string).unwrap_or_default(),
        },
        mpi_rank,
        ..result.clone()
    };
    (0..job.ranks).map(of_rank).collect()
}

/// Converts the node of each rank to a list of nodes with their numbers of ranks.
fn host_list(nodes: &[NodeId]) -> CliResult<Vec<HostSpec>> {
    let mut hosts: Vec<HostSpec> = Vec::new();
    for ranks in nodes.chunk_by(PartialEq::eq) {
        let node = ranks[0];
        if hosts.iter().any(|host| host.node == node) {
            return Err(CliError::usage(format!("the ranks on {node} must be consecutive")));
        }
        hosts.push(HostSpec { node, slots: u32::try_from(ranks.len()).ok() });
    }
    Ok(hosts)
}

fn parse<T: DeserializeOwned>(json: &[u8]) -> CliResult<T> {
    serde_json::from_slice(json).map_err(|it| CliError::usage(format!("invalid request: {it}")))
}

fn encode(reply: &impl Serialize) -> CliResult<String> {
    serde_json::to_string(reply).map_err(CliError::local)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_ranks_form_one_host() {
        let list = |nodes: &[u64]| host_list(&Vec::from_iter(nodes.iter().copied().map(NodeId)));
        let hosts = list(&[2, 2, 2, 1]).unwrap();
        assert_eq!(Vec::from_iter(hosts.iter().map(HostSpec::to_string)), ["n2:3", "n1:1"]);
        assert_eq!(list(&[]), Ok(Vec::new()));
        assert!(list(&[1, 2, 1]).unwrap_err().message.contains("n1 must be consecutive"));
    }
}
