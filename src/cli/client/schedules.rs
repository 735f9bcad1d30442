//! Routes for schedules.

use std::time::Duration;

use faasm_api::calls::{DeletedView, ScheduleView, SchedulesView, SubmittedView};
use faasm_types::id::{FunctionKey, Name};

use super::ClusterClient;
use super::request::request;
use crate::exit::CliResult;

/// A schedule to create or replace. It belongs to the user who owns the function.
pub struct NewSchedule<'a> {
    pub name: &'a Name,
    pub cron: &'a str,
    pub zone: &'a str,
    pub function: &'a FunctionKey,
    /// The key of the actor that gets the calls as messages.
    pub actor: Option<&'a str>,
    /// The timeout of each call.
    pub timeout: Option<Duration>,
    pub args: &'a [String],
}

impl ClusterClient {
    pub fn schedules(&self, user: Option<&Name>, after: Option<&str>) -> CliResult<SchedulesView> {
        self.json(request("GET", "/v1/schedules").param("user", user).param("after", after))
    }

    pub fn put_schedule(&self, new: &NewSchedule<'_>, input: &[u8]) -> CliResult<ScheduleView> {
        let req = request("PUT", format!("/v1/schedules/{}/{}", new.function.user, new.name));
        let req = req.param("cron", [new.cron]).param("zone", [new.zone]);
        let req = req.param("function", [&new.function.name]).duration("timeout", new.timeout);
        self.json(req.param("actor", new.actor).param("arg", new.args).body(input))
    }

    pub fn run_schedule(&self, schedule: &FunctionKey) -> CliResult<SubmittedView> {
        self.json(request("POST", format!("/v1/schedules/{schedule}/run")))
    }

    pub fn pause_schedule(&self, schedule: &FunctionKey) -> CliResult<ScheduleView> {
        self.json(request("POST", format!("/v1/schedules/{schedule}/pause")))
    }

    pub fn resume_schedule(&self, schedule: &FunctionKey) -> CliResult<ScheduleView> {
        self.json(request("POST", format!("/v1/schedules/{schedule}/resume")))
    }

    pub fn delete_schedule(&self, schedule: &FunctionKey) -> CliResult<DeletedView> {
        self.json(request("DELETE", format!("/v1/schedules/{schedule}")))
    }
}
