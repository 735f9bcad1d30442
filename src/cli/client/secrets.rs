//! The routes for secrets.

use super::ClusterClient;
use super::request::request;
use crate::api::calls::DeletedView;
use crate::api::secrets::{SecretView, SecretsView};
use crate::cli::exit::CliResult;
use crate::id::{FunctionKey, Name};

impl ClusterClient {
    pub fn secrets(&self, user: Option<&Name>) -> CliResult<SecretsView> {
        self.json(request("GET", "/v1/secrets").param("user", user))
    }

    pub fn put_secret(&self, secret: &FunctionKey, value: &str) -> CliResult<SecretView> {
        self.json(request("PUT", format!("/v1/secrets/{secret}")).body(value.as_bytes()))
    }

    pub fn delete_secret(&self, secret: &FunctionKey, force: bool) -> CliResult<DeletedView> {
        let req = request("DELETE", format!("/v1/secrets/{secret}"));
        self.json(req.param("force", force.then_some(true)))
    }
}
