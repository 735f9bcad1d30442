//! Chooses the cluster that a command applies to.
//!
//! In order of precedence: flags, the environment, the current named cluster, the local cluster.

use faasm_types::id::Name;

use super::address::env_var;
use super::clusters_file::ClustersFile;
use super::credentials::ClientCredentials;
use super::token;
use crate::GlobalArgs;
use crate::exit::CliResult;

/// Whether an option, the environment or `faasm use` names a cluster.
pub fn is_named(globals: &GlobalArgs) -> CliResult<bool> {
    let named = resolve(globals)?;
    Ok(named.cluster.is_some() || named.data_dir.is_some() || env_var("FAASM_DATA_DIR").is_some())
}

/// Completes the flags from the environment and the configuration file. In the result, `cluster` is
/// a comma-separated list of addresses, or `None` if a data directory is used.
pub fn resolve(globals: &GlobalArgs) -> CliResult<GlobalArgs> {
    let ClientCredentials { token, ca } = ClientCredentials::from_options(globals);
    let inherited = env_var("FAASM_CLUSTER");
    let cluster =
        globals.cluster.clone().or(inherited.clone().filter(|_| globals.data_dir.is_none()));
    let mut given = GlobalArgs { cluster, token, ca, ..globals.clone() };
    let is_direct = match &given.cluster {
        Some(cluster) => Name::new(cluster).is_err(),
        None => given.data_dir.is_some() || env_var("FAASM_DATA_DIR").is_some(),
    };
    if is_direct {
        return Ok(given);
    }
    // The environment's token belongs to the cluster that the environment names.
    if inherited.is_some() && inherited != given.cluster {
        given = globals.clone();
    }
    let file = ClustersFile::load()?;
    let named = file.get(given.cluster.as_deref().unwrap_or(file.current()))?;
    let token = match (given.token.or(named.token), named.token_file) {
        (None, Some(path)) => Some(token::read(&file.resolve_path(&path))?),
        (token, _) => token,
    };
    Ok(GlobalArgs {
        cluster: named.url.map(|urls| urls.base_urls()).transpose()?.map(|urls| urls.join(",")),
        data_dir: named.data_dir.map(|path| file.resolve_path(&path)),
        ca: given.ca.or(named.ca.map(|path| file.resolve_path(&path))),
        token,
        json: globals.json,
    })
}
