//! Routes for actors.

use std::time::Duration;

use faasm_api::actors::{
    ActorUpgradeView, ActorView, ActorsView, ChangedMessagesView, DeletedActorView,
    FailedMessagesView,
};
use faasm_types::id::{FunctionKey, Name};

use super::ClusterClient;
use super::request::{TIMEOUT_MARGIN, request};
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

    /// `deadline` is the time that the node allows a message to the actor.
    pub fn upgrade_actor(
        &self,
        function: &FunctionKey,
        key: &str,
        deadline: Duration,
    ) -> CliResult<ActorUpgradeView> {
        let req = request("POST", format!("/v1/actors/{function}/upgrade")).param("actor", [key]);
        self.json(req.idempotent().timeout(deadline + TIMEOUT_MARGIN))
    }
}
