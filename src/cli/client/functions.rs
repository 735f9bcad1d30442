//! Routes for the function registry.

use std::time::Duration;

use faasm_api::calls::{FunctionView, FunctionsView, SETTINGS_HEADER};
use faasm_api::query::encode;
use faasm_api::schedules::DeletedFunctionView;
use faasm_api::versions::VersionsView;
use faasm_types::id::{FunctionKey, Name};
use faasm_wire::function::FunctionSettings;

use super::ClusterClient;
use super::request::{ClientRequest, request};
use crate::exit::CliResult;

/// Timeout for a module to be compiled, stored and registered: the sum of the node's own limits.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(1950);
/// Longer than a node may take to fetch the parts of a package.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(150);

/// A function may have millions of actors.
const ACTOR_DELETION_TIMEOUT: Duration = Duration::from_secs(3600);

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
        parameters: &[(&str, String)],
        settings: &FunctionSettings,
    ) -> CliResult<FunctionView> {
        self.json(change_request("PUT", function, parameters, settings).body(module))
    }

    /// Changes the settings of a function, which may include taking its snapshot again.
    pub fn configure_function(
        &self,
        function: &FunctionKey,
        parameters: &[(&str, String)],
        settings: &FunctionSettings,
    ) -> CliResult<FunctionView> {
        self.json(change_request("PATCH", function, parameters, settings))
    }

    pub fn versions(&self, function: &FunctionKey) -> CliResult<VersionsView> {
        self.json(request("GET", format!("/v1/functions/{function}/versions")))
    }

    pub fn roll_back(&self, function: &FunctionKey, to: Option<u64>) -> CliResult<FunctionView> {
        let req = request("POST", format!("/v1/functions/{function}/rollback"));
        self.json(req.param("version_number", to))
    }

    pub fn download_module(&self, function: &FunctionKey, number: u64) -> CliResult<Vec<u8>> {
        let req = request("GET", format!("/v1/functions/{function}/module"));
        let req = req.param("version_number", Some(number)).timeout(DOWNLOAD_TIMEOUT);
        Ok(self.execute(req)?.into_body())
    }

    pub fn delete_function(
        &self,
        function: &FunctionKey,
        with_actors: bool,
    ) -> CliResult<DeletedFunctionView> {
        let req = request("DELETE", format!("/v1/functions/{function}"));
        self.json(if with_actors {
            req.flag("with_actors", true).timeout(ACTOR_DELETION_TIMEOUT)
        } else {
            req
        })
    }
}

fn change_request<'a>(
    method: &'static str,
    function: &FunctionKey,
    parameters: &[(&str, String)],
    settings: &FunctionSettings,
) -> ClientRequest<'a> {
    let settings = (*settings != FunctionSettings::default()).then(|| settings.to_json());
    // A repetition loses nothing, because the version that it replaces is kept for a rollback.
    let req = request(method, format!("/v1/functions/{function}")).idempotent();
    req.query(&upload_query(parameters)).header(SETTINGS_HEADER, settings).timeout(UPLOAD_TIMEOUT)
}

/// Formats the query of an upload.
pub fn upload_query(parameters: &[(&str, String)]) -> String {
    let pairs = parameters.iter().map(|(name, value)| format!("{name}={}", encode(value)));
    pairs.collect::<Vec<_>>().join("&")
}
