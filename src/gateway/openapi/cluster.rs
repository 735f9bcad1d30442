//! Operations on the cluster itself: users, nodes, certificates, health.

use faasm_api::backup::{BackupStoredView, KEY_HEADER, RestoreStatusView, RestoredView};
use faasm_api::calls::{DeletedView, NodesView, ReadyView};
use faasm_api::certs::{CaProofView, CertsView, RotatedView};
use faasm_api::damage::DamageView;
use faasm_api::gc::CollectionView;
use faasm_api::links::LinkView;
use faasm_api::monitor::ClusterUsageView;
use faasm_api::nodes::{self, ChangedView};
use faasm_api::redundancy::{RedundancyView, ReplicaCountView};
use faasm_api::resources::DemandView;
use faasm_api::upgrade::UpgradeView;
use faasm_api::users::{NewTokenView, UserView, UsersView, WhoamiView};

use super::operation::ParameterKind::{Number, OneOf, RepeatedText, Size, Switch, Text, Time};
use super::operation::{OperationBuilder, OperationSet, TEXT};

pub fn describe(api: &mut OperationSet) {
    api.tag = "users";
    users(api);
    api.tag = "nodes";
    members(api);
    certificates(api);
    api.tag = "backups";
    backups(api);
    api.tag = "monitoring";
    monitoring(api);
}

fn users(api: &mut OperationSet) {
    api.add("GET /v1/whoami", "whoami", "Show the authenticated user").returns::<WhoamiView>();
    api.add("GET /v1/users", "listUsers", "List users").returns::<UsersView>();
    api.add("PUT /v1/users/{user}", "addUser", "Create a user with an initial token")
        .with(user_parameters)
        .returns::<NewTokenView>();
    api.add("PATCH /v1/users/{user}", "changeUser", "Update a user")
        .with(user_parameters)
        .returns::<UserView>();
    api.add("DELETE /v1/users/{user}", "removeUser", "Remove a user and all of their data")
        .returns::<DeletedView>();
    api.add("POST /v1/users/{user}/tokens", "makeToken", "Create a token")
        .query("label", Text, "A human-readable label.")
        .query("expires", Time, "The token's lifetime. By default it never expires.")
        .query("read_only", Switch, "Limit the token to requests that change nothing.")
        .query("invoke", RepeatedText, "Limit the token to invoking these functions.")
        .returns::<NewTokenView>();
    api.add("DELETE /v1/users/{user}/tokens", "revokeTokens", "Revoke all tokens of a user")
        .returns::<DeletedView>();
    api.add("DELETE /v1/users/{user}/tokens/{token}", "revokeToken", "Revoke a token")
        .returns::<DeletedView>();
}

fn user_parameters(operation: &mut OperationBuilder<'_>) {
    operation
        .query("role", OneOf(&["user", "admin"]), "The user's role.")
        .query("functions", Number, "The maximum number of functions; 0 for no limit.")
        .query("bytes", Size, "The maximum total size of modules; 0 for no limit.")
        .query("running", Number, "The maximum number of active calls per node; 0 for no limit.")
        .query("requests", Number, "The maximum requests per second per node; 0 for no limit.")
        .query("net", Text, "Allowed network destinations: `a.org:443,*:80`, `none` or `default`.")
        .query("domain", Text, "Domains that endpoints may serve: `a.org,*.b.org` or `none`.");
}

fn members(api: &mut OperationSet) {
    api.add("GET /v1/nodes", "listNodes", "List nodes").returns::<NodesView>();
    api.add("POST /v1/nodes/join", "joinNode", "Add a node that presents a join token")
        .json_body::<nodes::JoinRequest>()
        .returns::<nodes::JoinAnswer>();
    api.add("GET /v1/nodes/replicas", "getReplicas", "Show the number of replicas")
        .returns::<ReplicaCountView>();
    api.add("PUT /v1/nodes/replicas", "setReplicas", "Set the number of replicas")
        .json_body::<ReplicaCountView>()
        .returns::<ReplicaCountView>();
    api.add("GET /v1/nodes/self", "getThisNode", "Show what still depends on this node")
        .returns::<nodes::SelfView>();
    api.add("GET /v1/nodes/tokens", "listJoinTokens", "List join tokens")
        .returns::<nodes::TokensView>();
    api.add("POST /v1/nodes/tokens", "makeJoinToken", "Create a join token")
        .json_body::<nodes::TokenRequest>()
        .returns::<nodes::NewTokenView>();
    api.add("DELETE /v1/nodes/tokens/{name}", "revokeJoinToken", "Revoke a join token")
        .returns::<nodes::RevokedView>();
    api.add("DELETE /v1/nodes/{id}", "removeNode", "Remove a node")
        .query("force", Switch, "Remove the node even if it is not drained.")
        .returns::<ChangedView>();
    api.add("PUT /v1/nodes/{id}/drain", "drainNode", "Drain a node").returns::<ChangedView>();
    api.add("DELETE /v1/nodes/{id}/drain", "undrainNode", "Return a drained node to service")
        .returns::<ChangedView>();
    api.add("POST /v1/nodes/{id}/measure", "measureLink", "Measure the link to another node")
        .required("to", "The node that receives the data.")
        .returns::<LinkView>();
    api.add("GET /v1/upgrade", "getUpgrade", "Show the cluster version and each node's build")
        .returns::<UpgradeView>();
    api.add("POST /v1/upgrade/finalize", "finalizeUpgrade", "Raise the cluster version")
        .returns::<UpgradeView>();
}

fn certificates(api: &mut OperationSet) {
    api.add("GET /v1/certs", "listCertificates", "List the certificates of nodes")
        .returns::<CertsView>();
    api.add("GET /v1/certs/ca", "getAuthority", "Download the CA certificate")
        .response(200, "The certificates that clients should trust.")
        .raw("application/x-pem-file");
    api.add(
        "GET /v1/certs/ca/proof/{token}",
        "getAuthorityProof",
        "Authenticate the CA certificate",
    )
    .returns::<CaProofView>();
    api.add("POST /v1/certs/rotate", "rotateCertificates", "Rotate the keys of all nodes")
        .query("authority", Switch, "Also replace the certificate authority (CA).")
        .query("finish", Switch, "Stop trusting the previous CA.")
        .returns::<RotatedView>();
}

fn backups(api: &mut OperationSet) {
    api.add("GET /v1/backup", "getBackup", "Stream a backup of the cluster")
        .header(KEY_HEADER, "The key that encrypts the secrets. Required.")
        .response(200, "The backup. It is complete only if it has its end marker.")
        .raw(super::operation::BYTES);
    api.add("PUT /v1/backup/stored", "reportBackupStored", "Record that a backup was stored")
        .returns::<BackupStoredView>();
    api.add("GET /v1/restore", "getRestoreStatus", "Show whether a backup can be restored")
        .returns::<RestoreStatusView>();
    api.add("PUT /v1/restore", "restore", "Restore a backup into an empty cluster")
        .header(KEY_HEADER, "The key of the backup. Without it, secrets are omitted.")
        .body("The backup, with its sections in restore order.")
        .returns::<RestoredView>();
    api.add("DELETE /v1/restore", "abandonRestore", "Give up an incomplete restore")
        .returns::<DeletedView>();
}

fn monitoring(api: &mut OperationSet) {
    api.add("GET /v1/nodes/usage", "getUsage", "List nodes with load, memory and disk")
        .returns::<ClusterUsageView>();
    api.add("GET /v1/nodes/demand", "getDemand", "Show the demand for cores and memory")
        .returns::<DemandView>();
    api.add(
        "GET /v1/nodes/redundancy",
        "getRedundancy",
        "Check whether the cluster can lose a node",
    )
    .returns::<RedundancyView>();
    api.add("POST /v1/gc", "collectGarbage", "Collect garbage on all nodes now")
        .returns::<CollectionView>();
    api.add(
        "POST /v1/shards/verify",
        "verifyShards",
        "Verify and repair all replicas of the state",
    )
    .response(200, "Lines of JSON with the progress. The last has `done`, and is the result.")
    .raw("application/x-ndjson");
    api.add("GET /v1/shards/damage", "listDamage", "List damage that could not be repaired")
        .returns::<DamageView>();
    api.add("GET /healthz", "getHealth", "Check that the node is running").returns::<ReadyView>();
    api.add("GET /readyz", "getReadiness", "Check whether the node is ready")
        .returns::<ReadyView>()
        .response(503, "The node is not ready.")
        .json::<ReadyView>();
    api.add("GET /metrics", "getMetrics", "Read this node's metrics")
        .response(200, "The metrics in the Prometheus text format.")
        .raw(TEXT);
    api.add("GET /v1/openapi.json", "getOpenApi", "Read this description")
        .returns::<serde_json::Map<String, serde_json::Value>>();
    api.add("GET /", "getPage", "Open the web UI").response(200, "The HTML page.").raw("text/html");
    api.add("GET /page/{file}", "getPageFile", "Download an asset of the web UI")
        .response(200, "A script, a style sheet or the icon.")
        .raw("text/javascript")
        .raw("text/css")
        .raw("image/svg+xml");
}
