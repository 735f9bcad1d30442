//! Routes for users and their tokens.

use std::time::Duration;

use faasm_api::calls::DeletedView;
use faasm_api::query::encode;
use faasm_api::users::{NewTokenView, UserView, UsersView, WhoamiView};
use faasm_types::id::Name;
use faasm_wire::users::UserRole;

use super::ClusterClient;
use super::request::{ClientRequest, request};
use crate::exit::CliResult;

/// A node waits up to a minute for a removed user's data to be deleted.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(90);

/// The role and the limits of a user. A field that is not set keeps its current or default value.
pub struct UserOptions<'a> {
    pub role: Option<UserRole>,
    pub functions: Option<u32>,
    pub bytes: Option<u64>,
    pub running: Option<u32>,
    pub requests: Option<u32>,
    pub network: &'a [String],
    pub domains: &'a [String],
}

/// The label, lifetime and scope of a new token.
pub struct TokenOptions<'a> {
    pub label: &'a str,
    pub expires: Option<Duration>,
    pub read_only: bool,
    /// The only functions that the token may invoke, if any.
    pub invoke: &'a [String],
}

impl ClusterClient {
    pub fn whoami(&self) -> CliResult<WhoamiView> {
        self.json(request("GET", "/v1/whoami"))
    }

    pub fn users(&self) -> CliResult<UsersView> {
        self.json(request("GET", "/v1/users"))
    }

    /// Creates a user and returns its first token.
    pub fn add_user(&self, user: &Name, limits: &UserOptions<'_>) -> CliResult<NewTokenView> {
        self.json(limits.request("PUT", user))
    }

    pub fn update_user(&self, user: &Name, limits: &UserOptions<'_>) -> CliResult<UserView> {
        self.json(limits.request("PATCH", user))
    }

    pub fn remove_user(&self, user: &Name) -> CliResult<DeletedView> {
        self.json(request("DELETE", format!("/v1/users/{user}")).timeout(REMOVAL_TIMEOUT))
    }

    pub fn create_token(&self, user: &Name, options: &TokenOptions<'_>) -> CliResult<NewTokenView> {
        let TokenOptions { label, expires, read_only, invoke } = *options;
        let req = request("POST", format!("/v1/users/{user}/tokens"));
        let req = req.param("label", [label]).duration("expires", expires);
        self.json(req.flag("read_only", read_only).param("invoke", invoke))
    }

    pub fn revoke_token(&self, user: &Name, id: &str) -> CliResult<DeletedView> {
        self.json(request("DELETE", format!("/v1/users/{user}/tokens/{}", encode(id))).idempotent())
    }

    pub fn revoke_all_tokens(&self, user: &Name) -> CliResult<DeletedView> {
        self.json(request("DELETE", format!("/v1/users/{user}/tokens")))
    }
}

impl UserOptions<'_> {
    pub(super) fn request(&self, method: &'static str, user: &Name) -> ClientRequest<'static> {
        request(method, format!("/v1/users/{user}"))
            .param("role", self.role)
            .param("functions", self.functions)
            .param("bytes", self.bytes)
            .param("running", self.running)
            .param("requests", self.requests)
            .param("net", (!self.network.is_empty()).then(|| self.network.join(",")))
            .param("domain", (!self.domains.is_empty()).then(|| self.domains.join(",")))
    }
}
