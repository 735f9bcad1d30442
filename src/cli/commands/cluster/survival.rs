//! Asks a node which losses the cluster would survive.

use faasm_api::redundancy::ToleranceView;
use faasm_config::ClusterConfig;

use crate::GlobalArgs;
use crate::client::ClusterClient;
use crate::connection::credentials::ClientCredentials;
use crate::connection::token;
use crate::exit::{CliError, CliResult};
use crate::local::layout::ClusterDirectory;

/// `url` is that of a node that accepts calls, if there is one.
pub fn connect(
    globals: &GlobalArgs,
    layout: &ClusterDirectory,
    config: &ClusterConfig,
    url: Option<&str>,
) -> CliResult<ClusterClient> {
    let url = url.ok_or_else(|| CliError::local("no node is running with a quorum"))?;
    // These options make the credentials of any other cluster inapplicable.
    let data_dir = Some(layout.root().to_owned());
    let local = GlobalArgs { data_dir, cluster: None, ..globals.clone() };
    let given = ClientCredentials::from_options(&local);
    let token = given.token.as_deref().map(token::resolve).transpose()?;
    let credentials = ClientCredentials { token, ca: given.ca }.or_local(layout)?;
    Ok(ClusterClient::from_url(url, credentials)?.restrict_to(config.cluster_id()))
}

pub fn fetch(client: &ClusterClient) -> CliResult<ToleranceView> {
    let view = client.redundancy()?.survives;
    view.ok_or_else(|| CliError::local("the node runs a release that does not report them"))
}
