//! The route that starts calls and MPI jobs.

use std::time::Duration;

use faasm_api::calls::{CALL_HEADER, NODE_HEADER, RESULT_HEADER, SubmittedView};
use faasm_calls::MAX_JOB_DEADLINE;
use faasm_jobs::{HostSpec, QueueOptions, RankMapping};
use faasm_types::id::{FunctionKey, NodeId};
use faasm_wire::actors::ActorMode;
use faasm_wire::calls::cpus::Cpus;
use faasm_wire::function::PlacementPolicy;

use super::ClusterClient;
use super::request::{ClientRequest, Repetition, TIMEOUT_MARGIN, request};
use super::transport::header;
use crate::exit::{CliError, CliResult, ExitCodes};

/// The options of a call. `detached`, `at` and `delay` are only for [`ClusterClient::submit`].
#[derive(Default, Clone)]
pub struct InvokeOptions<'a> {
    pub detached: bool,
    /// The start time, in RFC 3339 format.
    pub at: Option<String>,
    pub delay: Option<Duration>,
    pub timeout: Option<Duration>,
    pub policy: Option<PlacementPolicy>,
    pub node: Option<NodeId>,
    pub cpus: Option<Cpus>,
    pub reserve_memory: Option<u64>,
    /// The key of a value.
    pub near: Option<&'a str>,
    pub batch: Option<&'a str>,
    /// The key of the actor that gets the input as a message.
    pub actor: Option<&'a str>,
    pub actor_mode: Option<ActorMode>,
    pub environment: Vec<(String, String)>,
    /// The W3C trace id, by which a profile selects the call and its descendants.
    pub trace: Option<u128>,
    pub args: &'a [String],
}

/// The options of an MPI job.
pub struct MpiOptions<'a> {
    pub ranks: u32,
    pub map_by: Option<RankMapping>,
    pub hosts: &'a [HostSpec],
    pub tag_output: bool,
    /// Whether more input follows with [`ClusterClient::send_stdin`].
    pub has_more_stdin: bool,
    pub retries: Option<u32>,
    pub queue: QueueOptions,
    pub timeout: Duration,
    pub trace: Option<u128>,
    pub args: &'a [String],
}

/// When a job takes checkpoints, besides on request.
#[derive(Clone, Copy)]
pub struct JobCheckpointing {
    pub every: Option<Duration>,
    pub is_anywhere: bool,
}

/// The outcome of a call that returned a result.
pub struct CallReply {
    pub call: String,
    pub node: String,
    pub result: u8,
    pub output: Vec<u8>,
}

/// A running call, with a stream of what it prints.
pub struct CallStream {
    pub call: String,
    pub body: ureq::BodyReader<'static>,
}

impl ClusterClient {
    /// Runs a call and waits for it. `deadline` is the time that the node allows the call.
    pub fn invoke(
        &self,
        function: &FunctionKey,
        options: &InvokeOptions<'_>,
        input: &[u8],
        deadline: Duration,
    ) -> CliResult<CallReply> {
        let mut req = options.request(function).body(input).timeout(deadline + TIMEOUT_MARGIN);
        if options.actor.is_some() {
            req = with_idempotency_key(req);
        }
        // A volatile actor may have been lost with the node, and would handle the message again.
        if options.actor_mode == Some(ActorMode::Durable) {
            req = req.repetition(Repetition::KeyedMessage);
        }
        let reply = self.execute(req)?;
        let [call, node] = [CALL_HEADER, NODE_HEADER].map(|name| header(&reply, name).to_owned());
        let result: u8 =
            header(&reply, RESULT_HEADER).parse().map_err(|_| missing_header(RESULT_HEADER))?;
        Ok(CallReply { call, node, result, output: reply.into_body() })
    }

    /// Like [`Self::invoke`], but returns as soon as the call has an id.
    pub fn invoke_streamed(
        &self,
        function: &FunctionKey,
        options: &InvokeOptions<'_>,
        input: &[u8],
        deadline: Duration,
    ) -> CliResult<CallStream> {
        self.stream(options.request(function).body(input), deadline)
    }

    /// Submits a durable call without waiting for it.
    pub fn submit(
        &self,
        function: &FunctionKey,
        options: &InvokeOptions<'_>,
        input: &[u8],
    ) -> CliResult<SubmittedView> {
        // A node that fails may have recorded the call. The key lets another node find it.
        let req = with_idempotency_key(options.request(function));
        self.json(req.repetition(Repetition::KeyedCall).body(input))
    }

    pub fn start_job(
        &self,
        function: &FunctionKey,
        options: &MpiOptions<'_>,
        input: &[u8],
    ) -> CliResult<CallStream> {
        let wait =
            if options.queue.enabled == Some(true) { MAX_JOB_DEADLINE } else { Duration::ZERO };
        self.stream(options.request(function).body(input), wait + options.timeout)
    }

    /// Submits a durable job.
    pub fn submit_job(
        &self,
        function: &FunctionKey,
        options: &MpiOptions<'_>,
        checkpoints: Option<JobCheckpointing>,
        input: &[u8],
    ) -> CliResult<SubmittedView> {
        let mut req = with_idempotency_key(options.request(function)).query("async");
        if let Some(JobCheckpointing { every, is_anywhere }) = checkpoints {
            req = req.query("checkpoint").duration("checkpoint_every", every);
            req = req.flag("checkpoint_anywhere", is_anywhere);
        }
        self.json(req.repetition(Repetition::KeyedCall).body(input))
    }

    /// Returns the URL at which other HTTP clients can invoke a function.
    pub fn invoke_url(&self, function: &FunctionKey) -> Option<String> {
        self.failover_order().next().map(|base| format!("{base}{}", invocation(function).path))
    }

    fn stream(&self, req: ClientRequest<'_>, deadline: Duration) -> CliResult<CallStream> {
        let reply =
            self.execute_streaming(req.query("stream").timeout(deadline + TIMEOUT_MARGIN))?;
        let call = header(&reply, CALL_HEADER).to_owned();
        if call.is_empty() {
            return Err(missing_header(CALL_HEADER));
        }
        Ok(CallStream { call, body: reply.into_body().into_reader() })
    }
}

impl InvokeOptions<'_> {
    pub(super) fn request<'b>(&self, function: &FunctionKey) -> ClientRequest<'b> {
        invocation(function)
            .flag("async", self.detached)
            .param("at", self.at.as_ref())
            .duration("in", self.delay)
            .duration("timeout", self.timeout)
            .param("policy", self.policy)
            .param("node", self.node)
            .param("cpus", self.cpus)
            .param("reserve_memory", self.reserve_memory)
            .param("near", self.near)
            .param("batch", self.batch)
            .param("actor", self.actor)
            .param("env", self.environment.iter().map(|(name, value)| format!("{name}={value}")))
            .param("arg", self.args)
            .header("traceparent", self.trace.map(traceparent))
    }
}

impl MpiOptions<'_> {
    pub(super) fn request<'b>(&self, function: &FunctionKey) -> ClientRequest<'b> {
        invocation(function)
            .param("mpi", [self.ranks])
            .param("map_by", self.map_by)
            .list("hosts", self.hosts)
            .flag("tag_output", self.tag_output)
            .flag("stdin", self.has_more_stdin)
            .param("retries", self.retries)
            .param("queue", self.queue.enabled)
            .param("cores_per_rank", self.queue.cores_per_rank)
            .param("memory_per_rank", self.queue.memory_per_rank)
            .param("ranks_per_node", self.queue.ranks_per_node)
            .duration("timeout", Some(self.timeout))
            .param("arg", self.args)
            .header("traceparent", self.trace.map(traceparent))
    }
}

fn invocation<'a>(function: &FunctionKey) -> ClientRequest<'a> {
    request("POST", format!("/v1/functions/{function}/invoke"))
        .repetition(Repetition::SynchronousCall)
}

/// The client has no span of its own, but the header needs a parent.
fn traceparent(trace: u128) -> String {
    format!("00-{trace:032x}-{:016x}-01", (trace as u64).max(1))
}

fn with_idempotency_key(req: ClientRequest<'_>) -> ClientRequest<'_> {
    req.header("idempotency-key", Some(format!("cli-{:032x}", rand::random::<u128>())))
}

fn missing_header(name: &str) -> CliError {
    let message = format!(
        "the response has no {name} header; check that the address belongs to a faasm node"
    );
    CliError::new(ExitCodes::Unreachable, message)
}
