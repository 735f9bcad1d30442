//! The warning of `faasm cluster up` that other accounts of the machine can use the cluster.

use super::next_steps;
use super::status::LocalNodeStatus;
use crate::client::ClusterClient;
use crate::connection::credentials::ClientCredentials;
use crate::exit::CliResult;
use crate::function::request::has_code;
use crate::local::layout::ClusterDirectory;
use crate::{GlobalArgs, out};

/// Warns on stderr if a node accepts requests without a token.
pub fn warn(globals: &GlobalArgs, layout: &ClusterDirectory, nodes: &[LocalNodeStatus]) {
    let mut failure = None;
    for node in nodes.iter().filter(|node| node.accepting) {
        match is_open(layout, node) {
            Ok(true) => {
                let command = next_steps::command(globals, layout.root(), "user add NAME");
                return out::note(format_args!(
                    "faasm: warning: every account on this machine can use the cluster as its \
                     admin; to require tokens, run `{command}`"
                ));
            }
            Ok(false) => {}
            Err(error) => failure = Some(error),
        }
    }
    if let Some(error) = failure {
        out::note(format_args!(
            "faasm: warning: failed to check whether the cluster requires tokens: {error}"
        ));
    }
}

/// Asks the node itself, because it may run with other settings than the saved ones.
fn is_open(layout: &ClusterDirectory, node: &LocalNodeStatus) -> CliResult<bool> {
    let known = ClientCredentials::default().or_local(layout)?;
    let anonymous = ClientCredentials { token: None, ..known };
    match ClusterClient::from_url(&node.url, anonymous)?.whoami() {
        Ok(_) => Ok(true),
        Err(error) if has_code(&error, "FAASM_EPERM") => Ok(false),
        Err(error) => Err(error),
    }
}
