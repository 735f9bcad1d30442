//! Decides whether a call may connect to an address, and explains denials. This module performs no
//! I/O: the caller supplies lookup results and whether an address is local.

use std::collections::VecDeque;
use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use faasm_types::id::{FunctionKey, Name};

use super::rules::{self, NetworkProtocol, NetworkRule, NetworkTarget};

/// The maximum number of remembered lookup results. The oldest are evicted first.
const MAX_RESOLVED: usize = 1024;

/// Whose rules deny an action, and the rule that would allow it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AccessDenied {
    #[error(
        "{action} denied: the function has no network rule that allows it; add one with `faasm \
         config {key} --net {rule}`"
    )]
    Function { action: String, rule: String, key: String },
    #[error(
        "{action} denied: user {user} has no network rule that allows it; an admin can add one \
         with `faasm user set {user} --net {rule}`, or for all users with the setting \
         function.network"
    )]
    User { action: String, rule: String, user: String },
}

/// The access rules of one call. A destination must be allowed for both its function and its user.
#[derive(Clone)]
pub struct NetworkAccess {
    key: FunctionKey,
    function_rules: Vec<NetworkRule>,
    /// `None` if the user is unrestricted.
    user_rules: Option<Vec<NetworkRule>>,
    nodes: Vec<IpAddr>,
    resolved: VecDeque<(IpAddr, Arc<str>)>,
}

impl NetworkAccess {
    pub fn new(
        key: FunctionKey,
        function: &[String],
        user_rules: Option<Vec<NetworkRule>>,
        nodes: Vec<IpAddr>,
    ) -> Self {
        // The rules were validated at upload. One that no longer parses allows nothing.
        let function_rules = function.iter().filter_map(|text| text.parse().ok()).collect();
        let nodes = nodes.into_iter().map(rules::canonical_ip).collect();
        Self { key, function_rules, user_rules, nodes, resolved: VecDeque::new() }
    }

    pub fn user(&self) -> &Name {
        &self.key.user
    }

    /// Checks whether a name may be resolved. The error explains the denial.
    pub fn check_name(&self, name: &str) -> Result<(), AccessDenied> {
        self.check_host_name(name, "PORT")
    }

    /// Like [`Self::check_name`], with the port to suggest in the explanation.
    pub fn check_host_name(&self, name: &str, port: impl Display) -> Result<(), AccessDenied> {
        let allows = |rules: &[NetworkRule]| rules::allows_lookup(rules, name);
        self.decide(allows, format_args!("lookup of {name}"), format_args!("{name}:{port}"))
    }

    /// Records the addresses to which a name resolved, so that rules for the name apply to them.
    pub fn record_lookup(&mut self, name: &str, addresses: &[IpAddr]) {
        let name: Arc<str> = name.into();
        for address in addresses {
            let pair = (rules::canonical_ip(*address), name.clone());
            if !self.resolved.contains(&pair) {
                self.resolved.push_back(pair);
            }
        }
        let excess = self.resolved.len().saturating_sub(MAX_RESOLVED);
        self.resolved.drain(..excess);
    }

    /// Checks whether the call may connect to `address`. `is_local` means that the address belongs
    /// to this machine. The error explains the denial.
    pub fn check(
        &self,
        address: SocketAddr,
        protocol: NetworkProtocol,
        is_local: bool,
    ) -> Result<(), AccessDenied> {
        let ip = rules::canonical_ip(address.ip());
        let lookups = self.resolved.iter().filter(|(found, _)| *found == ip);
        let names: Vec<&str> = lookups.map(|(_, name)| &**name).collect();
        let is_cluster_host = is_local || self.nodes.contains(&ip);
        let port = address.port();
        let target = NetworkTarget { names: &names, address: ip, port, protocol, is_cluster_host };
        let allows = |rules: &[NetworkRule]| rules::allows(rules, &target);
        let destination = SocketAddr::new(ip, port);
        let rule = match protocol {
            NetworkProtocol::Tcp => destination.to_string(),
            NetworkProtocol::Udp => format!("{destination}/udp"),
        };
        self.decide(allows, format_args!("connection to {destination} ({protocol})"), rule)
    }

    /// Checks a TCP connection to `address`, to which `name` resolved. Recorded lookups do not
    /// count.
    pub fn check_server(
        &self,
        name: Option<&str>,
        address: SocketAddr,
        is_local: bool,
    ) -> Result<(), AccessDenied> {
        let (ip, port) = (rules::canonical_ip(address.ip()), address.port());
        let target = NetworkTarget {
            names: name.as_slice(),
            address: ip,
            port,
            protocol: NetworkProtocol::Tcp,
            is_cluster_host: is_local || self.nodes.contains(&ip),
        };
        // Some addresses can be allowed only by a rule that gives them explicitly.
        let rule = match name.filter(|_| rules::allows(&[NetworkRule::ANYWHERE], &target)) {
            Some(name) => format!("{name}:{port}"),
            None => SocketAddr::new(ip, port).to_string(),
        };
        let allows = |rules: &[NetworkRule]| rules::allows(rules, &target);
        self.decide(allows, format_args!("connection to {rule} (tcp)"), &rule)
    }

    fn decide(
        &self,
        allows: impl Fn(&[NetworkRule]) -> bool,
        action: impl Display,
        rule: impl Display,
    ) -> Result<(), AccessDenied> {
        if !allows(&self.function_rules) {
            let (action, rule) = (action.to_string(), rule.to_string());
            return Err(AccessDenied::Function { action, rule, key: self.key.to_string() });
        }
        if self.user_rules.as_ref().is_some_and(|rules| !allows(rules)) {
            let (action, rule) = (action.to_string(), rule.to_string());
            return Err(AccessDenied::User { action, rule, user: self.key.user.to_string() });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access(function: &[&str], user: Option<&[&str]>) -> NetworkAccess {
        let function: Vec<String> = function.iter().map(|rule| (*rule).to_owned()).collect();
        let user = NetworkRule::parse_all(user.unwrap_or(&["*:*"])).unwrap();
        let nodes = vec!["10.0.0.2".parse().unwrap()];
        NetworkAccess::new("alice/f".parse().unwrap(), &function, Some(user), nodes)
    }

    fn tcp(access: &NetworkAccess, address: &str) -> Result<(), AccessDenied> {
        access.check(address.parse().unwrap(), NetworkProtocol::Tcp, false)
    }

    #[test]
    fn both_the_function_and_its_user_must_be_allowed() {
        let message = tcp(&access(&[], None), "192.0.2.1:443").unwrap_err().to_string();
        assert!(message.contains("faasm config alice/f --net 192.0.2.1:443`"), "{message}");
        assert_eq!(tcp(&access(&["*:443"], None), "192.0.2.1:443"), Ok(()));
        let message =
            tcp(&access(&["*:443"], Some(&["*:80"])), "[2001:db8::1]:443").unwrap_err().to_string();
        assert!(message.contains("faasm user set alice --net [2001:db8::1]:443`"), "{message}");
        assert!(tcp(&access(&["*:443"], Some(&[])), "192.0.2.1:443").is_err());
        let own = access(&["127.0.0.1:80"], None);
        assert!(tcp(&own, "127.0.0.1:80").is_err(), "loopback requires a user rule");
        let own = access(&["127.0.0.1:80"], Some(&["127.0.0.0/8:*"]));
        assert_eq!(tcp(&own, "[::ffff:127.0.0.1]:80"), Ok(()));
    }

    #[test]
    fn an_address_matches_the_names_that_resolved_to_it() {
        let mut access = access(&["api.example.org:443"], None);
        assert!(tcp(&access, "192.0.2.1:443").is_err());
        access.record_lookup("api.example.org", &["::ffff:192.0.2.1".parse().unwrap()]);
        assert_eq!(tcp(&access, "192.0.2.1:443"), Ok(()));
        assert!(tcp(&access, "192.0.2.2:443").is_err());
        access.record_lookup(
            "api.example.org",
            &["127.0.0.1".parse().unwrap(), "10.0.0.2".parse().unwrap()],
        );
        assert!(tcp(&access, "127.0.0.1:443").is_err(), "a name must never allow this machine");
        assert!(tcp(&access, "10.0.0.2:443").is_err(), "a name must never allow a cluster node");
        let many: Vec<IpAddr> =
            (0..2000u32).map(|n| IpAddr::V4((0x0b00_0000 + n).into())).collect();
        access.record_lookup("other.example.org", &many);
        assert_eq!(access.resolved.len(), MAX_RESOLVED);
    }

    #[test]
    fn a_server_is_checked_with_the_name_in_its_url() {
        let access = access(&["api.example.org:443"], None);
        let check =
            |name, address: &str| access.check_server(name, address.parse().unwrap(), false);
        let name = Some("api.example.org");
        assert_eq!(check(name, "192.0.2.1:443"), Ok(()));
        assert!(check(None, "192.0.2.1:443").is_err());
        let message = check(name, "192.0.2.1:8443").unwrap_err().to_string();
        assert!(message.contains("--net api.example.org:8443`"), "{message}");
        let message = check(name, "127.0.0.1:443").unwrap_err().to_string();
        assert!(message.contains("--net 127.0.0.1:443`"), "{message}");
    }

    #[test]
    fn local_addresses_require_an_explicit_rule() {
        let address = "192.0.2.7:22".parse().unwrap();
        let any = access(&["*:22"], None);
        assert!(any.check(address, NetworkProtocol::Tcp, true).is_err());
        assert_eq!(any.check(address, NetworkProtocol::Tcp, false), Ok(()));
    }

    #[test]
    fn lookups_require_a_matching_rule() {
        let access = access(&["api.example.org:443", "10.0.0.1:1"], None);
        assert_eq!(access.check_name("api.example.org"), Ok(()));
        let message = access.check_name("secret.evil.net").unwrap_err().to_string();
        assert!(message.contains("--net secret.evil.net:PORT"), "{message}");
    }
}
