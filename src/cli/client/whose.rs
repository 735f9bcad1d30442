//! Verifies that a node belongs to the expected cluster. While a cluster is down, another cluster
//! or program may take over its addresses, and must not receive its tokens or requests.
//!
//! With TLS, the handshake verifies this. With plain HTTP, the client fetches the node's CA
//! certificate before it sends any other request.

use std::time::Duration;

use super::ClusterClient;
use super::request::request;
use super::transport::{error_of, silent};
use crate::cli::exit::{CliError, CliResult, ExitCodes};
use crate::net::cluster_named;

impl ClusterClient {
    /// Fails if `base` is not a node of the expected cluster, or does not respond within `timeout`.
    /// Succeeds if the expected cluster is unknown.
    pub fn check_whose(&self, base: &str, within: Duration) -> CliResult<()> {
        let Some(cluster) = self.cluster.filter(|_| base.starts_with("http://")) else {
            return Ok(());
        };
        if self.own.lock().iter().any(|own| own == base) {
            return Ok(());
        }
        let ask = request("GET", "/v1/certs/ca").timeout(within);
        let reply = self.send(base, &ask).map_err(|error| silent(base, &error))?;
        if reply.status().as_u16() == 503 {
            return Err(CliError::answered(&error_of(503, reply.body())));
        }
        let found = cluster_named(&String::from_utf8_lossy(reply.body())).ok();
        if found == Some(cluster) {
            self.own.lock().push(base.to_owned());
            return Ok(());
        }
        let who = found.map_or("another program".to_owned(), |other| format!("cluster {other}"));
        let message =
            format!("{base} belongs to {who}, not to cluster {cluster}; the request was not sent");
        Err(CliError::new(ExitCodes::Unreachable, message))
    }
}
