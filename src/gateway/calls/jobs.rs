//! The query parameters of MPI jobs, and streaming responses for output and logs.

use std::convert::Infallible;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use faasm_api::calls::CALL_HEADER;
use faasm_api::checkpoints::{LOG_ATTEMPT_HEADER, LOG_OFFSET_HEADER};
use faasm_config::units::parse_duration;
use faasm_deploy::parse_call_memory;
use faasm_jobs::{CheckpointOptions, HostSpec, InvalidJobSpec, JobSpec, QueueOptions, RankMapping};
use faasm_records::InvokeRequest;
use faasm_records::follow::{LogFollower, LogPosition, StreamedCall};
use faasm_wire::jobs::JobSignal;
use futures_util::stream;
use http::header::{CONTENT_TYPE, HeaderName, HeaderValue};

use crate::error::ApiError;
use crate::input::query;
use crate::state;

const MAX_HOSTS: usize = 1024;

/// The MPI-specific query parameters of an invocation.
#[derive(Debug, Default)]
pub struct JobParameters {
    ranks: Option<u32>,
    map_by: Option<RankMapping>,
    hosts: Vec<HostSpec>,
    tag_output: bool,
    stdin: bool,
    checkpoint: bool,
    checkpoint_anywhere: bool,
    checkpoint_every_ms: Option<u64>,
    retries: Option<u32>,
    queue: QueueOptions,
}

impl JobParameters {
    /// Consumes a query parameter. Returns false if it is not a job parameter.
    pub fn parse_parameter(&mut self, name: &str, value: &str) -> Result<bool, ApiError> {
        let invalid = |reason: String| query::invalid_parameter(name, reason);
        match name {
            "mpi" => {
                let ranks = value.parse().map_err(|_| invalid("expected a number of ranks".into()));
                self.ranks = Some(ranks?);
            }
            "map_by" => {
                self.map_by =
                    Some(value.parse().map_err(|error| query::invalid_parameter(name, error))?)
            }
            "hosts" => {
                let hosts: Result<Vec<HostSpec>, _> = value.split(',').map(str::parse).collect();
                self.hosts = hosts.map_err(|error| query::invalid_parameter(name, error))?;
                if self.hosts.len() > MAX_HOSTS {
                    return Err(invalid(format!("at most {MAX_HOSTS} hosts are allowed")));
                }
            }
            "tag_output" => self.tag_output = query::parse_bool(name, value)?,
            "stdin" => self.stdin = query::parse_bool(name, value)?,
            "checkpoint" => self.checkpoint = query::parse_bool(name, value)?,
            "checkpoint_anywhere" => self.checkpoint_anywhere = query::parse_bool(name, value)?,
            "checkpoint_every" => {
                let every = parse_duration(value).map_err(|error| invalid(error.to_string()))?;
                if every.as_millis() == 0 || every > faasm_calls::MAX_JOB_DEADLINE {
                    return Err(invalid("must be between 1ms and 365d".into()));
                }
                self.checkpoint_every_ms = Some(every.as_millis() as u64);
            }
            "retries" => {
                self.retries = Some(value.parse().map_err(|_| invalid("expected a number".into()))?)
            }
            "queue" => self.queue.enabled = Some(query::parse_bool(name, value)?),
            "memory_per_rank" => self.queue.memory_per_rank = Some(parse_call_memory(name, value)?),
            "cores_per_rank" => {
                let cores = value.parse().map_err(|error| query::invalid_parameter(name, error));
                self.queue.cores_per_rank = Some(cores?);
            }
            "ranks_per_node" => {
                let ranks = value.parse().ok().filter(|ranks| *ranks > 0);
                let ranks = ranks.ok_or_else(|| invalid("expected a positive number".into()))?;
                self.queue.ranks_per_node = Some(ranks);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Builds the job specification; `None` if the invocation is not an MPI job.
    pub fn into_spec(self, invoke: &InvokeRequest) -> Result<Option<JobSpec>, ApiError> {
        let anywhere = self.checkpoint_anywhere;
        let every_ms = self.checkpoint_every_ms.or((self.checkpoint || anywhere).then_some(0));
        let checkpoints =
            every_ms.map(|every_ms| CheckpointOptions { every_ms, anywhere, storage: None });
        let Some(ranks) = self.ranks else {
            if checkpoints.is_some() || self.retries.is_some() {
                let reason =
                    "checkpoint, checkpoint_every, checkpoint_anywhere and retries require mpi=N";
                return Err(ApiError::invalid(reason));
            }
            if !self.queue.is_default() {
                let reason =
                    "queue, cores_per_rank, memory_per_rank and ranks_per_node require mpi=N";
                return Err(ApiError::invalid(reason));
            }
            let has_placement = self.map_by.is_some() || !self.hosts.is_empty();
            return match has_placement || self.tag_output || self.stdin {
                true => Err(ApiError::invalid("map_by, hosts, tag_output and stdin require mpi=N")),
                false => Ok(None),
            };
        };
        if invoke.policy.is_some() || !invoke.pin.is_empty() {
            let reason = "use map_by and hosts instead of policy and node";
            return Err(query::invalid_parameter("mpi", reason));
        }
        let Self { hosts, tag_output, stdin, retries, mut queue, .. } = self;
        if !(QueueOptions { enabled: None, ..queue }).is_default()
            && !*queue.enabled.get_or_insert(true)
        {
            let reason = "cannot be false with cores_per_rank, memory_per_rank or ranks_per_node";
            return Err(query::invalid_parameter("queue", reason));
        }
        let map_by = self.map_by.unwrap_or_default();
        let job = JobSpec { ranks, map_by, hosts, tag_output, stdin, checkpoints, retries, queue };
        job.validate().map_err(|reason| match reason {
            InvalidJobSpec::Retries(_) => query::invalid_parameter("retries", reason),
            _ => query::invalid_parameter("mpi", reason),
        })?;
        Ok(Some(job))
    }
}

/// Parses the query of `POST /v1/calls/{id}/signal`.
pub fn parse_signal(text: Option<&str>) -> Result<JobSignal, ApiError> {
    let invalid = || query::invalid_parameter("name", "expected SIGUSR1 or SIGUSR2");
    let parse = |name: &str| {
        let name = name.to_ascii_uppercase();
        let is_named =
            |it: &JobSignal| [it.name(), &it.name()["SIG".len()..]].contains(&name.as_str());
        [JobSignal::User1, JobSignal::User2].into_iter().find(is_named).ok_or_else(invalid)
    };
    query::parse_single(text, "name", parse)?.ok_or_else(invalid)
}

/// What `GET /v1/calls/{id}/logs` asks for.
pub enum LogQuery {
    Stored,
    Follow,
    /// One attempt's log, for a client that has read up to this position.
    FollowFrom(LogPosition),
}

impl LogQuery {
    pub fn parse(text: Option<&str>) -> Result<Self, ApiError> {
        let (mut follow, mut attempt, mut offset) = (false, None, None);
        for (name, value) in query::parse(text)? {
            let invalid = |_| query::invalid_parameter(&name, "expected a number");
            match name.as_str() {
                "follow" => follow = query::parse_bool(&name, &value)?,
                "attempt" => attempt = Some(value.parse::<u32>().map_err(invalid)?),
                "offset" => offset = Some(value.parse::<u64>().map_err(invalid)?),
                _ => return Err(query::unknown_parameter(&name, "follow, attempt, offset")),
            }
        }
        match (follow, attempt, offset) {
            (false, None, None) => Ok(Self::Stored),
            (true, None, None) => Ok(Self::Follow),
            (true, Some(attempt), Some(offset)) => {
                Ok(Self::FollowFrom(LogPosition { attempt, offset }))
            }
            _ => Err(ApiError::invalid("attempt and offset require each other, and follow")),
        }
    }
}

/// Streams what a running call writes. The result is in the call record once the body ends. A
/// client that disconnects earlier cancels the call.
pub fn stream_output(call: StreamedCall) -> Response {
    let id = state::id_header(call.call());
    let body = Body::from_stream(stream::unfold(call, |mut call| async move {
        Some((Ok::<_, Infallible>(call.next().await?), call))
    }));
    let mut response = text_response(body);
    response.headers_mut().insert(HeaderName::from_static(CALL_HEADER), id);
    response
}

/// Streams a call's log from the beginning, following it as it grows.
pub fn stream_log(follower: LogFollower) -> Response {
    text_response(Body::from_stream(stream::unfold(follower, |mut follower| async move {
        match follower.next().await {
            Ok(Some(part)) => Some((Ok(part), follower)),
            Ok(None) => None,
            Err(error) => Some((Err(std::io::Error::other(error.to_string())), follower)),
        }
    })))
}

/// Streams one attempt's log, with its starting position in the headers.
pub fn stream_log_from(follower: LogFollower, start: LogPosition) -> Response {
    let mut response = stream_log(follower);
    response.headers_mut().insert(LOG_ATTEMPT_HEADER, start.attempt.into());
    response.headers_mut().insert(LOG_OFFSET_HEADER, start.offset.into());
    response
}

fn text_response(body: Body) -> Response {
    let content_type = HeaderValue::from_static("text/plain; charset=utf-8");
    ([(CONTENT_TYPE, content_type)], body).into_response()
}

#[cfg(test)]
mod tests {
    use faasm_types::id::{FunctionKey, NodeId};
    use http::HeaderMap;

    use super::*;
    use crate::calls::request::InvocationRequest;

    fn parse(query: &str) -> Result<Option<JobSpec>, ApiError> {
        let key = FunctionKey::new("alice", "ring").unwrap();
        InvocationRequest::parse(key, Some(query), &HeaderMap::new(), |_| Vec::new())
            .map(|asked| asked.invoke.job)
    }

    #[test]
    fn all_job_parameters_are_parsed() {
        let job = parse("mpi=8&map_by=node&hosts=n1,n2:4&tag_output&stdin&stream&arg=x").unwrap();
        let hosts = vec![
            HostSpec { node: NodeId(1), slots: None },
            HostSpec { node: NodeId(2), slots: Some(4) },
        ];
        let expected = JobSpec {
            map_by: RankMapping::Node,
            hosts,
            tag_output: true,
            stdin: true,
            ..JobSpec::with_ranks(8)
        };
        assert_eq!(job, Some(expected));
        assert_eq!(parse("timeout=365d&mpi=1").unwrap(), Some(JobSpec::with_ranks(1)));
        for (query, every_ms, anywhere) in [
            ("checkpoint", 0, false),
            ("checkpoint_every=1m", 60_000, false),
            ("checkpoint_anywhere", 0, true),
        ] {
            let job = parse(&format!("mpi=2&retries=5&{query}")).unwrap().unwrap();
            assert_eq!(
                job.checkpoints,
                Some(CheckpointOptions { every_ms, anywhere, storage: None })
            );
            assert_eq!(job.retries, Some(5));
        }
    }

    #[test]
    fn invalid_job_parameters_are_rejected() {
        for query in [
            "mpi=0",
            "mpi=x",
            "mpi=5000",
            "mpi=2&map_by=core",
            "mpi=2&hosts=x",
            "mpi=2&hosts=n1:1",
            "map_by=node",
            "tag_output",
            "stdin",
            "checkpoint",
            "retries=1",
            "queue",
            "mpi=2&queue=false&memory_per_rank=1MiB",
            "mpi=2&ranks_per_node=0",
            "mpi=2&cores_per_rank=-1",
            "mpi=2&checkpoint_every=0s",
            "mpi=2&timeout=366d",
            "timeout=25h",
            "mpi=2&node=1",
            "mpi=2&policy=spread",
            "mpi=2&stream&async",
        ] {
            assert_eq!(parse(query).unwrap_err().status(), 400, "{query}");
        }
    }
}
