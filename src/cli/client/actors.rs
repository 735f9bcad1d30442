//! Routes for actors.

use std::time::Duration;

use faasm_api::actors::{ActorUpgradeView, ActorsView};
use faasm_api::calls::DeletedView;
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

    pub fn delete_actor(&self, function: &FunctionKey, key: &str) -> CliResult<DeletedView> {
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
