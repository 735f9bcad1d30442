//! The routes for secrets.

use faasm_api::calls::DeletedView;
use faasm_api::secrets::{SecretView, SecretsView};
use faasm_types::id::{FunctionKey, Name};

use super::ClusterClient;
use super::request::request;
use crate::exit::CliResult;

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
