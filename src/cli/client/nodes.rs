//! Routes for nodes: health, membership, join tokens and certificates.

use std::time::Duration;

use faasm_api::calls::{NodesView, ReadyView};
use faasm_api::certs::{CaProofView, CertsView, RotatedView};
use faasm_api::gc::CollectionView;
use faasm_api::links::LinkView;
use faasm_api::nodes::{
    ChangedView, JoinAnswer, JoinRequest, NewTokenView, RevokedView, SelfView, TokenRequest,
    TokensView,
};
use faasm_api::query::encode;
use faasm_api::redundancy::{RedundancyView, ReplicaCountView};
use faasm_node::setup::{MemberAccess, MemberClient};
use faasm_types::id::NodeId;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::ClusterClient;
use super::request::request;
use crate::connection::credentials::ClientCredentials;
use crate::connection::tls::TlsTrust;
use crate::exit::{CliError, CliResult};

/// A node allows a minute each for its own disk, the other nodes and the bucket.
const COLLECTION_TIMEOUT: Duration = Duration::from_secs(200);
/// A node allows half a minute for the measurement of a link.
const MEASUREMENT_TIMEOUT: Duration = Duration::from_secs(45);
/// A node allows ten seconds for a survey of the replicas.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(12);

impl ClusterClient {
    /// Succeeds if any node is running.
    pub fn check_health(&self) -> CliResult<()> {
        self.execute(request("GET", "/healthz")).map(drop)
    }

    /// Succeeds if the node accepts calls.
    pub fn check_accepting(&self) -> CliResult<()> {
        let view: ReadyView = self.json(request("GET", "/healthz"))?;
        if view.accepting { Ok(()) } else { Err(CliError::local(view.reasons.join(", "))) }
    }

    pub fn nodes(&self) -> CliResult<NodesView> {
        self.json(request("GET", "/v1/nodes"))
    }

    /// `T` is `ClusterUsageView`, or `serde_json::Value` to keep unknown fields.
    pub fn node_usage<T: DeserializeOwned>(&self) -> CliResult<T> {
        self.json(request("GET", "/v1/nodes/usage"))
    }

    pub fn redundancy(&self) -> CliResult<RedundancyView> {
        self.json(request("GET", "/v1/nodes/redundancy").timeout(SURVEY_TIMEOUT))
    }

    pub fn replicas(&self) -> CliResult<ReplicaCountView> {
        self.json(request("GET", "/v1/nodes/replicas"))
    }

    pub fn set_replicas(&self, replicas: u8) -> CliResult<ReplicaCountView> {
        let body = to_json(&ReplicaCountView { replicas })?;
        self.json(request("PUT", "/v1/nodes/replicas").body(&body).idempotent())
    }

    pub fn measure_link(&self, from: &str, to: &str) -> CliResult<LinkView> {
        let path = format!("/v1/nodes/{from}/measure?to={to}");
        self.json(request("POST", &path).timeout(MEASUREMENT_TIMEOUT))
    }

    pub fn collect_garbage(&self) -> CliResult<CollectionView> {
        self.json(request("POST", "/v1/gc").timeout(COLLECTION_TIMEOUT))
    }

    /// Asks the node at the address `http` what still depends on it.
    pub fn drain_status(&self, http: &str) -> CliResult<SelfView> {
        self.json_at(http, request("GET", "/v1/nodes/self"))
    }

    pub fn set_draining(&self, node: NodeId, draining: bool) -> CliResult<ChangedView> {
        let method = if draining { "PUT" } else { "DELETE" };
        self.json(request(method, format!("/v1/nodes/{node}/drain")).idempotent())
    }

    pub fn remove_node(&self, node: NodeId, force: bool) -> CliResult<ChangedView> {
        self.json(request("DELETE", format!("/v1/nodes/{node}")).flag("force", force).idempotent())
    }

    pub fn join_tokens(&self) -> CliResult<TokensView> {
        self.json(request("GET", "/v1/nodes/tokens"))
    }

    pub fn certs(&self) -> CliResult<CertsView> {
        self.json(request("GET", "/v1/certs"))
    }

    /// With `authority`, also replaces the CA. `finish` completes that without the nodes that are
    /// down.
    pub fn rotate_certs(&self, authority: bool, finish: bool) -> CliResult<RotatedView> {
        let req = request("POST", "/v1/certs/rotate");
        self.json(req.flag("authority", authority).flag("finish", finish))
    }
}

impl MemberClient for ClusterClient {
    type Error = CliError;

    fn connect(base_url: &str, access: MemberAccess<'_>) -> CliResult<Self> {
        match access {
            MemberAccess::Unverified => Self::over_tls(base_url, TlsTrust::AcceptAll),
            MemberAccess::Authority(pem) => Self::over_tls(base_url, TlsTrust::Authority(pem)),
            MemberAccess::Admin { ca, token } => {
                let credentials = ClientCredentials { token: Some(token.to_owned()), ca: Some(ca) };
                Self::from_url(base_url, credentials)
            }
        }
    }

    fn members(&self) -> CliResult<NodesView> {
        self.nodes()
    }

    fn ca_certs(&self) -> CliResult<Vec<u8>> {
        Ok(self.execute(request("GET", "/v1/certs/ca"))?.into_body())
    }

    fn ca_proof(&self, token_id: &str) -> CliResult<CaProofView> {
        self.json(request("GET", format!("/v1/certs/ca/proof/{}", encode(token_id))))
    }

    fn create_join_token(&self, token: &TokenRequest) -> CliResult<NewTokenView> {
        self.json(request("POST", "/v1/nodes/tokens").body(&to_json(token)?))
    }

    fn revoke_join_token(&self, name: &str) -> CliResult<RevokedView> {
        self.json(request("DELETE", format!("/v1/nodes/tokens/{}", encode(name))).idempotent())
    }

    fn join(&self, node: &JoinRequest) -> CliResult<JoinAnswer> {
        self.json(request("POST", "/v1/nodes/join").body(&to_json(node)?))
    }
}

fn to_json(body: &impl Serialize) -> CliResult<Vec<u8>> {
    serde_json::to_vec(body).map_err(CliError::local)
}
