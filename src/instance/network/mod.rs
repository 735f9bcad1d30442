//! The network as functions have it: sockets of the host, to places that rules allow.
//!
//! | file | what it decides |
//! |---|---|
//! | `rules` | which addresses a rule means: data in, an answer out |
//! | `access` | whether this call may connect there, and what its log says if not |
//! | `usage` | how many sockets and bytes a user has |
//! | `socket` | one socket: its operations and its waits |
//! | `resolve` | which addresses a name has |
//! | `guest` | what one instance may do, and how it is told of what it may not |
//!
//! A rule is applied to the address that is then connected to: names are looked up once, before.

pub mod access;
pub mod errors;
pub mod guest;
pub mod resolve;
pub mod rules;
pub mod socket;
pub mod usage;

use std::net::IpAddr;
use std::sync::Arc;

use crate::config::FunctionOptions;
use crate::quota::MappingQuota;
use rules::NetworkRule;
use usage::{NetworkMetrics, NetworkUsers};

/// Names that are looked up at once on a node: each holds a thread of the blocking ones.
const MAX_LOOKUPS: usize = 64;

/// What the cluster says of where the calls of a user may connect to.
#[derive(Debug, Clone, Default)]
pub struct NetworkPolicy {
    /// The rules that an admin gave the user; without them the node's setting counts.
    pub rules: Option<Vec<String>>,
    /// Whether an admin answers for its functions: without either they may name any address.
    pub is_admin: bool,
    /// Where the nodes of the cluster are.
    pub nodes: Vec<IpAddr>,
}

/// What the instances of a node share of the network.
pub struct NodeNetwork {
    /// What users may name to whom no admin gave rules, if the node's settings say so.
    default_rules: Option<Vec<NetworkRule>>,
    /// Sockets.
    pub sockets: Arc<MappingQuota>,
    /// Names that are looked up.
    pub lookups: Arc<MappingQuota>,
    /// What each user sends and receives.
    pub users: NetworkUsers,
    /// Where to count.
    pub metrics: Arc<NetworkMetrics>,
}

impl NodeNetwork {
    /// With a node's settings; an error says which rule is none.
    pub fn new(options: &FunctionOptions) -> Result<Arc<Self>, String> {
        Ok(Arc::new(Self {
            default_rules: options.network.as_deref().map(NetworkRule::parse_all).transpose()?,
            sockets: MappingQuota::new(options.sockets),
            lookups: MappingQuota::new(MAX_LOOKUPS),
            users: NetworkUsers::new(options.network_rate),
            metrics: Arc::new(NetworkMetrics::register()),
        }))
    }

    /// What the functions of a user may name: one of these rules must cover it. `None` for anything.
    pub fn user_rules(&self, policy: &NetworkPolicy) -> Option<Vec<NetworkRule>> {
        match (&policy.rules, &self.default_rules) {
            // They were checked when they were given: what is none now, allows nothing.
            (Some(texts), _) => Some(texts.iter().filter_map(|text| text.parse().ok()).collect()),
            (None, Some(rules)) => Some(rules.clone()),
            (None, None) => (!policy.is_admin).then(|| vec![NetworkRule::ANYWHERE]),
        }
    }
}
