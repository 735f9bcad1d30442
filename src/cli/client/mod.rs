//! The typed HTTP client of the command line. No other part of it knows a path or a query string.
//!
//! This file finds the cluster. `request` builds requests, `transport` and `streaming` send them and
//! fail over between nodes, and `whose` checks that a node belongs to the expected cluster. The other
//! files add the routes of one resource each to [`ClusterClient`].

mod calls;
mod file_name;
mod files;
mod functions;
mod invoke;
mod jobs;
mod nodes;
mod request;
mod schedules;
mod state;
mod streaming;
#[cfg(test)]
mod tests;
mod transport;
mod users;
mod whose;

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use ureq::Agent;

pub use self::calls::CallQuery;
pub use self::file_name::FileName;
#[cfg(test)]
pub use self::functions::upload_query;
pub use self::invoke::{CallReply, CallStream, InvokeOptions, MpiOptions};
pub use self::request::{ANSWER, MARGIN};
pub use self::schedules::NewSchedule;
pub use self::state::VersionConditions;
pub use self::streaming::BodySource;
pub use self::transport::IncomingReply;
use self::transport::agent;
pub use self::users::UserOptions;
use super::address::check_url;
use super::cluster::layout::{self, ClusterDirectory};
use super::cluster::lone::LoneNode;
use super::credentials::ClientCredentials;
use super::exit::{CliError, CliResult, ExitCodes};
use super::hint::quote;
use super::tls::{self, TlsTrust};
use super::{GlobalArgs, named, token};
use crate::config::ClusterConfig;
use crate::id::ClusterId;

/// The nodes of one cluster.
#[derive(Clone)]
pub struct ClusterClient {
    agent: Agent,
    bases: Vec<String>,
    hint: String,
    token: Option<String>,
    ca: Option<PathBuf>,
    /// Which cluster it is, where that is known.
    cluster: Option<ClusterId>,
    /// Those that were found to be of that cluster.
    own: Arc<Mutex<Vec<String>>>,
    /// The first of them that answers.
    first: OnceLock<usize>,
}

impl ClusterClient {
    /// Finds the cluster that the command line, the environment, `faasm use` or the default names.
    pub fn find(globals: &GlobalArgs) -> CliResult<Self> {
        let globals = named::resolve(globals)?;
        let token = globals.token.as_deref().map(token::resolve).transpose()?;
        let credentials = ClientCredentials { token, ca: globals.ca.clone() };
        match &globals.cluster {
            Some(url) => Self::of_url(url, credentials),
            None => Self::of_data_dir(&data_dir(&globals)?, credentials),
        }
    }

    /// A client of one node.
    pub fn of_url(url: &str, credentials: ClientCredentials) -> CliResult<Self> {
        let base = check_url(url)?;
        let hint = match base.starts_with("https://") && credentials.ca.is_none() {
            true => "name the certificate of the cluster's authority with --ca FILE",
            false => "is it the HTTP address of a node that runs?",
        };
        Self::new(vec![base], hint.to_owned(), credentials)
    }

    /// A client of one node over TLS that shows no token.
    pub fn over_tls(base: &str, trust: TlsTrust<'_>) -> CliResult<Self> {
        let hint = "is it the HTTP address of a node that runs?".to_owned();
        let agent = agent(tls::config(trust).map_err(CliError::local)?);
        Ok(Self::with(agent, vec![base.to_owned()], hint))
    }

    fn new(bases: Vec<String>, hint: String, credentials: ClientCredentials) -> CliResult<Self> {
        bases.iter().try_for_each(|base| credentials.check(base))?;
        let client = Self::with(agent(credentials.tls()?), bases, hint);
        let cluster = credentials.cluster();
        let ClientCredentials { token, ca } = credentials;
        Ok(Self { token, ca, cluster, ..client })
    }

    fn with(agent: Agent, bases: Vec<String>, hint: String) -> Self {
        let (own, first) = (Arc::default(), OnceLock::new());
        Self { agent, bases, hint, token: None, ca: None, cluster: None, own, first }
    }

    /// The same, for this cluster alone if there is one.
    pub fn only_of(self, cluster: Option<ClusterId>) -> Self {
        Self { cluster: cluster.or(self.cluster), ..self }
    }

    fn of_data_dir(dir: &Path, credentials: ClientCredentials) -> CliResult<Self> {
        let layout = ClusterDirectory::new(dir);
        let file = layout.config();
        if !file.exists() {
            let message = format!(
                "there is no cluster in {}: start one with `faasm cluster up --data-dir {}`, or \
                 name another with --cluster URL",
                dir.display(),
                quote(dir)
            );
            let message = LoneNode::find(&layout)?.map_or(message, |node| {
                format!("{}; other commands reach it with --cluster URL", node.describe())
            });
            return Err(CliError::new(ExitCodes::Unreachable, message));
        }
        let config =
            ClusterConfig::load(&file).map_err(|error| CliError::local(error.to_string()))?;
        let bases = config.nodes.iter().map(|node| layout.base(node)).collect();
        let hint = match config.nodes.iter().all(|node| node.http.ip().is_loopback()) {
            _ if crate::node::has_started(dir) => {
                format!("see `faasm cluster status --data-dir {}`", quote(dir))
            }
            true => format!(
                "see `faasm cluster status --data-dir {0}`; `faasm cluster up --data-dir {0}` \
                 starts the nodes that are down",
                quote(dir)
            ),
            false => "do the nodes run, and does this machine reach their addresses?".to_owned(),
        };
        let client = Self::new(bases, hint, credentials.or_local(&layout)?)?;
        Ok(client.only_of(config.cluster_id()))
    }
}

/// The directory of the local cluster.
pub fn data_dir(globals: &GlobalArgs) -> CliResult<PathBuf> {
    let from = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    layout::data_dir(globals.data_dir.clone(), from("FAASM_DATA_DIR"), from("HOME")).ok_or_else(
        || CliError::new(ExitCodes::Usage, "HOME is not set: name the directory with --data-dir D"),
    )
}
