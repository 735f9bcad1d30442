//! Whose nodes answer. Another cluster, or another program, may have the addresses of one that is
//! down, and neither its tokens nor its users' requests are for that. Over TLS the authority tells;
//! in the clear a node is asked which one it has before it is asked anything else.

use std::time::Duration;

use super::ClusterClient;
use super::request::request;
use super::transport::{error_of, silent};
use crate::cli::exit::{CliError, CliResult, ExitCodes};
use crate::net::cluster_named;

impl ClusterClient {
    /// An error if what answers at `base` is no node of this client's cluster, or does not answer
    /// within `within`. Where the cluster is not known, whoever is there will do.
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
            format!("{base} belongs to {who}, not to cluster {cluster}: it is told nothing");
        Err(CliError::new(ExitCodes::Unreachable, message))
    }
}
