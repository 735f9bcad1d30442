//! Routes for the function registry.

use std::collections::BTreeMap;
use std::time::Duration;

use super::ClusterClient;
use super::request::request;
use crate::api::calls::{FunctionView, FunctionsView, SETTINGS_HEADER};
use crate::api::schedules::DeletedFunctionView;
use crate::cli::exit::CliResult;
use crate::id::{FunctionKey, Name};
use crate::wire::function::FunctionSettings;

/// Timeout for a module to be compiled, stored and registered: the sum of the node's own limits.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(1950);

impl ClusterClient {
    pub fn functions(&self, user: Option<&Name>) -> CliResult<FunctionsView> {
        self.json(request("GET", "/v1/functions").param("user", user))
    }

    pub fn function(&self, function: &FunctionKey) -> CliResult<FunctionView> {
        self.json(request("GET", format!("/v1/functions/{function}")))
    }

    pub fn upload_function(
        &self,
        function: &FunctionKey,
        module: &[u8],
        parameters: &BTreeMap<&str, String>,
        settings: &FunctionSettings,
    ) -> CliResult<FunctionView> {
        let settings = (*settings != FunctionSettings::default()).then(|| settings.to_json());
        let req = request("PUT", format!("/v1/functions/{function}"));
        let req = req.query(&upload_query(parameters)).header(SETTINGS_HEADER, settings);
        self.json(req.body(module).timeout(UPLOAD_TIMEOUT))
    }

    pub fn delete_function(&self, function: &FunctionKey) -> CliResult<DeletedFunctionView> {
        self.json(request("DELETE", format!("/v1/functions/{function}")))
    }
}

/// Formats the limits and the placement of a function, whose values need no encoding.
pub fn upload_query(parameters: &BTreeMap<&str, String>) -> String {
    let pairs = parameters.iter().map(|(name, value)| format!("{name}={value}"));
    pairs.collect::<Vec<_>>().join("&")
}
