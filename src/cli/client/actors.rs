//! Routes for actors.

use std::time::Duration;

use faasm_actors::runtime::{CONFIRMATION_TIMEOUT, MaintenanceOptions};
use faasm_api::actors::{
    ActorImportView, ActorUpgradeView, ActorView, ActorsView, ChangedMessagesView,
    DeletedActorView, FailedMessagesView,
};
use faasm_types::id::{FunctionKey, Name};

use super::ClusterClient;
use super::request::{ClientRequest, TIMEOUT_MARGIN, request};
use crate::exit::CliResult;

impl ClusterClient {
    pub fn actors(
        &self,
        user: Option<&Name>,
        function: Option<&FunctionKey>,
        after: Option<&str>,
    ) -> CliResult<ActorsView> {
        let req = request("GET", "/v1/actors").param("user", user).param("function", function);
        self.json(req.param("after", after))
    }

    pub fn actor(&self, function: &FunctionKey, key: &str) -> CliResult<ActorView> {
        self.json(request("GET", format!("/v1/actors/{function}")).param("actor", [key]))
    }

    pub fn failed_messages(
        &self,
        function: &FunctionKey,
        key: &str,
    ) -> CliResult<FailedMessagesView> {
        self.json(request("GET", format!("/v1/actors/{function}/failed")).param("actor", [key]))
    }

    pub fn failed_input(&self, function: &FunctionKey, key: &str, id: u64) -> CliResult<Vec<u8>> {
        let req = request("GET", format!("/v1/actors/{function}/failed/input"));
        Ok(self.execute(req.param("actor", [key]).param("id", [id]))?.into_body())
    }

    /// `action` is `retry` or `discard`. Without `ids`, it applies to all dead letters.
    pub fn change_failed_messages(
        &self,
        (function, key): (&FunctionKey, &str),
        action: &str,
        ids: &[u64],
        deadline: Duration,
    ) -> CliResult<ChangedMessagesView> {
        let req = request("POST", format!("/v1/actors/{function}/failed/{action}"));
        self.json(req.param("actor", [key]).list("id", ids).timeout(deadline + TIMEOUT_MARGIN))
    }

    pub fn delete_actor(&self, function: &FunctionKey, key: &str) -> CliResult<DeletedActorView> {
        self.json(request("DELETE", format!("/v1/actors/{function}")).param("actor", [key]))
    }

    pub fn upgrade_actor(&self, actor: &MaintainedActor<'_>) -> CliResult<ActorUpgradeView> {
        self.json(actor.request("upgrade").flag("force", actor.options.is_forced).idempotent())
    }

    pub fn export_actor(&self, actor: &MaintainedActor<'_>) -> CliResult<Vec<u8>> {
        Ok(self.execute(actor.request("export").idempotent())?.into_body())
    }

    pub fn import_actor(
        &self,
        actor: &MaintainedActor<'_>,
        saved: &[u8],
    ) -> CliResult<ActorImportView> {
        self.json(actor.request("import").body(saved))
    }
}

/// The subject of an upgrade, an export or an import.
pub struct MaintainedActor<'a> {
    pub function: &'a FunctionKey,
    pub key: &'a str,
    pub options: MaintenanceOptions,
    /// The time that the node allows without a timeout.
    pub default_deadline: Duration,
}

impl MaintainedActor<'_> {
    fn request<'a>(&self, action: &str) -> ClientRequest<'a> {
        let deadline = self.options.timeout.unwrap_or(self.default_deadline);
        request("POST", format!("/v1/actors/{}/{action}", self.function))
            .param("actor", [self.key])
            .duration("timeout", self.options.timeout)
            .timeout(deadline + CONFIRMATION_TIMEOUT + TIMEOUT_MARGIN)
    }
}
