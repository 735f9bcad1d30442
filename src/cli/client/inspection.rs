//! Routes for the stacks and profiles of calls.

use faasm_api::profiles::ProfileView;
use faasm_api::stacks::StacksView;
use faasm_types::id::FunctionKey;

use super::ClusterClient;
use super::request::{ClientRequest, request};
use crate::exit::CliResult;

#[derive(Debug, Clone)]
pub enum InspectionTarget {
    /// A call and its descendants.
    Call(String),
    Function(FunctionKey),
    Actor(FunctionKey, String),
    /// The calls of a run of the function, which is started with this trace id.
    Trace(FunctionKey, u128),
}

impl InspectionTarget {
    fn request<'a>(&self, resource: &str) -> ClientRequest<'a> {
        let of_function = |function| request("GET", format!("/v1/functions/{function}/{resource}"));
        match self {
            Self::Call(call) => request("GET", format!("/v1/calls/{call}/{resource}")),
            Self::Function(function) => of_function(function),
            Self::Actor(function, key) => of_function(function).param("actor", [key]),
            Self::Trace(function, trace) => {
                of_function(function).param("trace", [format!("{trace:032x}")])
            }
        }
    }
}

impl ClusterClient {
    pub fn stacks(&self, target: &InspectionTarget) -> CliResult<StacksView> {
        self.json(target.request("stack"))
    }

    /// Starts or continues a profile, and returns the samples since the previous request.
    pub fn profile(
        &self,
        target: &InspectionTarget,
        session: u128,
        is_last: bool,
    ) -> CliResult<ProfileView> {
        let req = target.request("profile").param("session", [format!("{session:032x}")]);
        self.json(req.flag("last", is_last))
    }
}
