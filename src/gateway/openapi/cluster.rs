//! Operations on the cluster itself: users, nodes, certificates, health.

use super::operation::ParameterKind::{Number, OneOf, Size, Switch, Text, Time};
use super::operation::{OperationBuilder, OperationSet, TEXT};
use crate::api::calls::{DeletedView, NodesView, ReadyView};
use crate::api::certs::{CertsView, RotatedView};
use crate::api::monitor::ClusterUsageView;
use crate::api::nodes::{self, ChangedView};
use crate::api::users::{NewTokenView, UserView, UsersView, WhoamiView};

pub fn describe(api: &mut OperationSet) {
    api.tag = "users";
    users(api);
    api.tag = "nodes";
    members(api);
    certificates(api);
    api.tag = "monitoring";
    monitoring(api);
}

fn users(api: &mut OperationSet) {
    api.add("GET /v1/whoami", "whoami", "Say whose the token is").returns::<WhoamiView>();
    api.add("GET /v1/users", "listUsers", "List users").returns::<UsersView>();
    api.add("PUT /v1/users/{user}", "addUser", "Make a user, with a first token")
        .with(user_parameters)
        .returns::<NewTokenView>();
    api.add("PATCH /v1/users/{user}", "changeUser", "Change a user")
        .with(user_parameters)
        .returns::<UserView>();
    api.add("DELETE /v1/users/{user}", "removeUser", "Remove a user with all that it has")
        .returns::<DeletedView>();
    api.add("POST /v1/users/{user}/tokens", "makeToken", "Make a token")
        .query("label", Text, "What people call it.")
        .query("expires", Time, "How long it is valid; for ever unless given.")
        .returns::<NewTokenView>();
    api.add("DELETE /v1/users/{user}/tokens", "revokeTokens", "Revoke all tokens of a user")
        .returns::<DeletedView>();
    api.add("DELETE /v1/users/{user}/tokens/{token}", "revokeToken", "Revoke a token")
        .returns::<DeletedView>();
}

fn user_parameters(operation: &mut OperationBuilder<'_>) {
    operation
        .query("role", OneOf(&["user", "admin"]), "What the user may do.")
        .query("functions", Number, "Most functions; 0 for no limit.")
        .query("bytes", Size, "Most bytes of modules; 0 for no limit.")
        .query("running", Number, "Most living calls on each node; 0 for no limit.")
        .query("requests", Number, "Most requests a second at each node; 0 for no limit.")
        .query("net", Text, "Where functions may connect to: `a.org:443,*:80`, `none`, `default`.");
}

fn members(api: &mut OperationSet) {
    api.add("GET /v1/nodes", "listNodes", "List nodes").returns::<NodesView>();
    api.add("POST /v1/nodes/join", "joinNode", "Admit a node that shows a join token")
        .json_body::<nodes::JoinRequest>()
        .returns::<nodes::JoinAnswer>();
    api.add("GET /v1/nodes/self", "getThisNode", "Say what depends on this node")
        .returns::<nodes::SelfView>();
    api.add("GET /v1/nodes/tokens", "listJoinTokens", "List join tokens")
        .returns::<nodes::TokensView>();
    api.add("POST /v1/nodes/tokens", "makeJoinToken", "Make a join token")
        .json_body::<nodes::TokenRequest>()
        .returns::<nodes::NewTokenView>();
    api.add("DELETE /v1/nodes/tokens/{name}", "revokeJoinToken", "Revoke a join token")
        .returns::<nodes::RevokedView>();
    api.add("DELETE /v1/nodes/{id}", "removeNode", "Remove a node")
        .query("force", Switch, "Even if it is not drained.")
        .returns::<ChangedView>();
    api.add("PUT /v1/nodes/{id}/drain", "drainNode", "Send new calls to other nodes")
        .returns::<ChangedView>();
    api.add("DELETE /v1/nodes/{id}/drain", "undrainNode", "Let a node take calls again")
        .returns::<ChangedView>();
}

fn certificates(api: &mut OperationSet) {
    api.add("GET /v1/certs", "listCertificates", "List the certificates of nodes")
        .returns::<CertsView>();
    api.add("GET /v1/certs/ca", "getAuthority", "Read the authority's certificate")
        .response(200, "What clients are to trust.")
        .raw("application/x-pem-file");
    api.add("POST /v1/certs/rotate", "rotateCertificates", "Give all nodes new keys")
        .query("authority", Switch, "Also make a new authority.")
        .query("finish", Switch, "Stop trusting the authority before.")
        .returns::<RotatedView>();
}

fn monitoring(api: &mut OperationSet) {
    api.add("GET /v1/nodes/usage", "getUsage", "List nodes with load, memory and disk")
        .returns::<ClusterUsageView>();
    api.add("GET /healthz", "getHealth", "Say that the node is alive").returns::<ReadyView>();
    api.add("GET /readyz", "getReadiness", "Say whether the node takes calls")
        .returns::<ReadyView>()
        .response(503, "It does not.")
        .json::<ReadyView>();
    api.add("GET /metrics", "getMetrics", "Read this node's metrics")
        .response(200, "In the text format of Prometheus.")
        .raw(TEXT);
    api.add("GET /v1/openapi.json", "getOpenApi", "Read this description")
        .returns::<serde_json::Map<String, serde_json::Value>>();
    api.add("GET /", "getPage", "Open the page").response(200, "For browsers.").raw("text/html");
    api.add("GET /page/{file}", "getPageFile", "Read a file of the page")
        .response(200, "A script, a style sheet or the icon.")
        .raw("text/javascript")
        .raw("text/css")
        .raw("image/svg+xml");
}
