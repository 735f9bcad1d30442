//! The requests and replies of Faasm's planner, in the JSON mapping of Protocol Buffers. The client
//! omits fields that have their default values, and rejects replies with unknown fields.

use serde::{Deserialize, Serialize};

#[derive(Deserialize)]
pub struct PlannerRequest {
    pub http_type: String,
    /// Further JSON, whose form depends on the type.
    #[serde(default)]
    pub payload: String,
}

/// Calls that are started together. Faasm calls them an application.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BatchRequest {
    pub app_id: i32,
    pub messages: Vec<CallRequest>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct CallRequest {
    pub id: i32,
    pub user: String,
    pub function: String,
    /// In Base64.
    pub input_data: String,
    /// The arguments, separated by spaces.
    pub cmdline: String,
    /// 0 for a call that is not an MPI job.
    pub mpi_world_size: u32,
    pub python: bool,
    /// The node that a scheduling decision assigns.
    #[serde(rename = "executedHost")]
    pub executed_host: String,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BatchStatus {
    pub app_id: i32,
    pub finished: bool,
    pub message_results: Vec<CallResult>,
}

/// The outcome of a call, or of one rank of a job.
#[derive(Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct CallResult {
    pub id: i32,
    pub app_id: i32,
    pub user: String,
    pub function: String,
    pub return_value: i32,
    #[serde(rename = "output_data")]
    pub output: String,
    #[serde(rename = "start_ts")]
    pub started_ms: u64,
    #[serde(rename = "finish_ts")]
    pub ended_ms: u64,
    pub executed_host: String,
    pub mpi_rank: u32,
}

#[derive(Serialize)]
pub struct AvailableHosts {
    pub hosts: Vec<AvailableHost>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct AvailableHost {
    /// The node's id, because several nodes can have the same address.
    pub ip: String,
    pub slots: u64,
    pub used_slots: u64,
}
