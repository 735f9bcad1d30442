//! Verifies that a node belongs to the expected cluster. While a cluster is down, another cluster
//! or program may take over its addresses, and must not receive its tokens or requests.
//!
//! With TLS, the handshake verifies this. With plain HTTP, the client fetches the node's CA
//! certificate before it sends any other request.

use std::time::Duration;

use faasm_net::ca_cluster_id;

use super::ClusterClient;
use super::request::request;
use super::transport::{parse_error_body, transport_error};
use crate::exit::{CliError, CliResult, ExitCodes};

impl ClusterClient {
    /// Fails if `base` is not a node of the expected cluster, or does not respond within `timeout`.
    /// Succeeds if the expected cluster is unknown.
    pub fn verify_cluster(&self, base: &str, timeout: Duration) -> CliResult<()> {
        let Some(cluster) = self.cluster.filter(|_| base.starts_with("http://")) else {
            return Ok(());
        };
        if self.verified.lock().iter().any(|own| own == base) {
            return Ok(());
        }
        let req = request("GET", "/v1/certs/ca").timeout(timeout);
        let reply = self.send(base, &req).map_err(|error| transport_error(base, &error))?;
        if reply.status().as_u16() == 503 {
            return Err(CliError::from_response(&parse_error_body(503, reply.body())));
        }
        let found = ca_cluster_id(&String::from_utf8_lossy(reply.body())).ok();
        if found == Some(cluster) {
            self.verified.lock().push(base.to_owned());
            return Ok(());
        }
        let owner = found.map_or("another program".to_owned(), |other| format!("cluster {other}"));
        let message = format!(
            "{base} belongs to {owner}, not to cluster {cluster}; the request was not sent"
        );
        Err(CliError::new(ExitCodes::Unreachable, message))
    }
}
