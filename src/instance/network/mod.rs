//! Outbound networking for functions: host sockets, restricted to the destinations that rules
//! allow.
//!
//! | file | responsibility |
//! |---|---|
//! | `rules` | Parsing rules and matching them against addresses |
//! | `access` | Combining the rules of a function and its user, and explaining denials |
//! | `usage` | Per-user rate limits, and metrics |
//! | `local` | Recognizing the addresses of this machine |
//! | `socket` | Non-blocking operations on sockets and event counters |
//! | `readiness` | Waiting for those operations |
//! | `resolve` | Name resolution |
//! | `http_client` | HTTP and HTTPS requests |
//! | `guest` | The network state of one instance |
//! | `errors` | Translating host errors to WASI error numbers |
//!
//! Rules are checked against the exact address that the socket connects to. Names are resolved
//! once, beforehand, so DNS rebinding cannot bypass a rule.

pub(crate) mod access;
pub(crate) mod errors;
pub(crate) mod guest;
pub(crate) mod http_client;
mod local;
mod readiness;
pub(crate) mod resolve;
pub mod rules;
pub(crate) mod socket;
pub(crate) mod usage;

use std::net::IpAddr;
use std::sync::Arc;

use faasm_config::FunctionOptions;
use faasm_memory::DescriptorBudget;
use faasm_util::quota::MappingQuota;

use http_client::HttpClient;
use rules::{InvalidNetworkRule, NetworkRule};
use usage::{NetworkMetrics, UserRateLimiters};

/// The cluster's policy for the outbound connections of one user's calls.
#[derive(Debug, Clone, Default)]
pub struct NetworkPolicy {
    /// The rules that an admin set for the user. If `None`, the node's setting applies.
    pub rules: Option<Vec<String>>,
    /// An admin's functions are unrestricted if neither the user nor the node has rules.
    pub is_admin: bool,
    /// The addresses of the cluster's nodes.
    pub nodes: Vec<IpAddr>,
}

/// The network state that all instances on a node share.
pub struct NodeNetwork {
    /// The setting `function.network`, for users who have no rules of their own.
    default_rules: Option<Vec<NetworkRule>>,
    /// Also admits sockets, because its idle connections count against the same quota.
    pub http: Arc<HttpClient>,
    /// Limits concurrent name lookups.
    pub lookups: Arc<MappingQuota>,
    pub users: UserRateLimiters,
    pub metrics: Arc<NetworkMetrics>,
}

impl NodeNetwork {
    /// Fails if the settings contain an invalid rule.
    pub fn new(
        options: &FunctionOptions,
        descriptors: &DescriptorBudget,
    ) -> Result<Arc<Self>, InvalidNetworkRule> {
        let sockets = MappingQuota::new(options.sockets.min(descriptors.sockets));
        let lookups = MappingQuota::new(descriptors.name_lookups);
        let metrics = Arc::new(NetworkMetrics::register());
        Ok(Arc::new(Self {
            default_rules: options.network.as_deref().map(NetworkRule::parse_all).transpose()?,
            http: HttpClient::new(sockets, lookups.clone(), metrics.clone()),
            lookups,
            users: UserRateLimiters::new(options.network_rate),
            metrics,
        }))
    }

    /// Returns the rules that bound what a user's functions may connect to, or `None` if there is
    /// no bound.
    pub fn user_rules(&self, policy: &NetworkPolicy) -> Option<Vec<NetworkRule>> {
        match (&policy.rules, &self.default_rules) {
            // The rules were validated when they were set. One that no longer parses allows
            // nothing.
            (Some(texts), _) => Some(texts.iter().filter_map(|text| text.parse().ok()).collect()),
            (None, Some(rules)) => Some(rules.clone()),
            (None, None) => (!policy.is_admin).then(|| vec![NetworkRule::ANYWHERE]),
        }
    }
}
