//! The typed HTTP client of the command line. No other module contains a path or a query string.
//!
//! This file locates the cluster. `request` builds requests, `transport` and `streaming` send them
//! over the connections of `connector` to the nodes that `failover` chooses, and `identity` checks
//! that a node belongs to the expected cluster. `follow` waits for a call, and `transfer` saves a
//! download. Each other file adds the routes of one resource to [`ClusterClient`].

mod actors;
mod audit;
mod backup;
mod calls;
mod connector;
mod failover;
mod file_name;
mod files;
pub mod follow;
mod functions;
mod identity;
mod inspection;
mod invoke;
mod jobs;
mod nodes;
mod request;
mod restore_notice;
mod schedules;
mod secrets;
mod state;
mod streaming;
#[cfg(test)]
mod tests;
pub mod transfer;
mod transport;
mod upgrade;
mod users;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use faasm_config::ClusterConfig;
use faasm_terminal::hint::quote;
use faasm_types::id::ClusterId;
use parking_lot::Mutex;
use ureq::Agent;

pub use self::actors::MaintainedActor;
pub use self::calls::CallQuery;
pub use self::file_name::FileName;
#[cfg(test)]
pub use self::functions::upload_query;
pub use self::inspection::InspectionTarget;
pub use self::invoke::{CallReply, CallStream, InvokeOptions, JobCheckpointing, MpiOptions};
pub use self::jobs::JobLogPosition;
pub use self::request::{RESPONSE_TIMEOUT, TIMEOUT_MARGIN};
pub use self::schedules::NewSchedule;
pub use self::state::VersionConditions;
pub use self::streaming::BodySource;
pub use self::transport::IncomingReply;
use self::transport::agent;
pub use self::users::{TokenOptions, UserOptions};
use crate::GlobalArgs;
use crate::connection::address::{check_url, parse_list};
use crate::connection::credentials::ClientCredentials;
use crate::connection::tls::{self, NodeVerifier, TlsTrust};
use crate::connection::{named, token};
use crate::exit::{CliError, CliResult, ExitCodes};
use crate::local::layout::{self, ClusterDirectory};
use crate::local::standalone::StandaloneNode;

/// A client for the nodes of one cluster.
#[derive(Clone)]
pub struct ClusterClient {
    agent: Agent,
    verifier: Arc<NodeVerifier>,
    /// The base URL of each node.
    bases: Vec<String>,
    /// The remedy that is appended to the error when no node responds.
    hint: String,
    token: Option<String>,
    ca: Option<PathBuf>,
    /// The id of the expected cluster, if known.
    cluster: Option<ClusterId>,
    /// The base URLs that were verified to belong to that cluster.
    verified: Arc<Mutex<Vec<String>>>,
    /// The index of the node that requests go to until one of them fails.
    chosen: Arc<Mutex<Option<usize>>>,
}

impl ClusterClient {
    /// Creates a client for the cluster selected by the options, the environment, `faasm use` or
    /// the default.
    pub fn find(globals: &GlobalArgs) -> CliResult<Self> {
        let globals = named::resolve(globals)?;
        let token = globals.token.as_deref().map(token::resolve).transpose()?;
        let credentials = ClientCredentials { token, ca: globals.ca.clone() };
        match &globals.cluster {
            Some(url) => Self::from_url(url, credentials),
            None => Self::from_data_dir(&data_dir(&globals)?, credentials),
        }
    }

    /// Creates a client for the nodes in a comma-separated list of URLs.
    pub fn from_url(urls: &str, credentials: ClientCredentials) -> CliResult<Self> {
        let bases = parse_list(urls, check_url)?;
        let hint = match bases.len() {
            1 => "check that this is the HTTP address of a running node".to_owned(),
            count => format!("none of the cluster's {count} addresses responds"),
        };
        Self::new(bases, hint, credentials)
    }

    /// Creates a client for a single node that uses TLS and sends no token.
    pub fn over_tls(base: &str, trust: TlsTrust<'_>) -> CliResult<Self> {
        let hint = "check that this is the HTTP address of a running node".to_owned();
        let verifier = tls::config(trust).map_err(CliError::local)?;
        Ok(Self::with_verifier(verifier, vec![base.to_owned()], hint))
    }

    fn new(bases: Vec<String>, hint: String, credentials: ClientCredentials) -> CliResult<Self> {
        bases.iter().try_for_each(|base| credentials.check(base))?;
        let client = Self::with_verifier(credentials.tls()?, bases, hint);
        let cluster = credentials.cluster();
        let ClientCredentials { token, ca } = credentials;
        Ok(Self { token, ca, cluster, ..client })
    }

    fn with_verifier(verifier: Arc<NodeVerifier>, bases: Vec<String>, hint: String) -> Self {
        let (agent, verified, chosen) = (agent(verifier.clone()), Arc::default(), Arc::default());
        let (token, ca, cluster) = (None, None, None);
        Self { agent, verifier, bases, hint, token, ca, cluster, verified, chosen }
    }

    /// Restricts the client to the nodes of `cluster`, if given.
    pub fn restrict_to(self, cluster: Option<ClusterId>) -> Self {
        Self { cluster: cluster.or(self.cluster), ..self }
    }

    fn from_data_dir(dir: &Path, credentials: ClientCredentials) -> CliResult<Self> {
        let layout = ClusterDirectory::new(dir);
        let file = layout.config();
        if !file.exists() {
            let message = format!(
                "no cluster found in {}; start one with `faasm cluster up --data-dir {}`, or \
                 specify another with --cluster URL",
                dir.display(),
                quote(dir)
            );
            let message = StandaloneNode::find(&layout)?.map_or(message, |node| {
                format!("{}; use --cluster URL to connect to it", node.describe())
            });
            return Err(CliError::new(ExitCodes::Unreachable, message));
        }
        let config = ClusterConfig::load(&file).map_err(CliError::local)?;
        let bases = config.nodes.iter().map(|node| layout.base_url(node)).collect();
        let hint = match config.nodes.iter().all(|node| node.http.is_loopback()) {
            _ if faasm_node::has_started(dir) => {
                format!("see `faasm cluster status --data-dir {}`", quote(dir))
            }
            true => format!(
                "see `faasm cluster status --data-dir {0}`; `faasm cluster up --data-dir {0}` \
                 starts the nodes that are down",
                quote(dir)
            ),
            false => "check that the nodes are running and reachable from this machine".to_owned(),
        };
        let client = Self::new(bases, hint, credentials.or_local(&layout)?)?;
        Ok(client.restrict_to(config.cluster_id()))
    }
}

/// Returns the data directory of the local cluster.
pub fn data_dir(globals: &GlobalArgs) -> CliResult<PathBuf> {
    let from = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    let dir = layout::data_dir(globals.data_dir.clone(), from("FAASM_DATA_DIR"), from("HOME"));
    dir.ok_or_else(|| {
        CliError::usage("HOME is not set; specify the data directory with --data-dir")
    })
}
