//! Network rules, which decide the destinations that a function may connect to.
//!
//! A rule has the form `HOST:PORT`, optionally followed by `/tcp` or `/udp`. HOST is a name, `*.`
//! and a domain for all its subdomains, an IP address, a CIDR range, or `*`. PORT is a number or
//! `*`.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use ipnet::IpNet;

/// The maximum length of a DNS name, in bytes.
const MAX_NAME: usize = 253;
/// The maximum length of a DNS label.
const MAX_LABEL: usize = 63;

/// Addresses that `*` and host names never match. A rule must give such an address explicitly, or a
/// range that lies within one entry of this table. They are local, link-local, multicast and
/// reserved addresses, and the IPv6 metadata services of cloud providers.
const SPECIAL: [IpNet; 15] = [
    IpNet::new_assert(v4(0, 0, 0, 0), 8),
    IpNet::new_assert(v4(127, 0, 0, 0), 8),
    IpNet::new_assert(v4(169, 254, 0, 0), 16),
    IpNet::new_assert(v4(192, 0, 0, 0), 24),
    IpNet::new_assert(v4(224, 0, 0, 0), 4),
    IpNet::new_assert(v4(240, 0, 0, 0), 4),
    IpNet::new_assert(v6([0, 0, 0, 0, 0, 0, 0, 0]), 96),
    IpNet::new_assert(v6([0xfe80, 0, 0, 0, 0, 0, 0, 0]), 10),
    IpNet::new_assert(v6([0xff00, 0, 0, 0, 0, 0, 0, 0]), 8),
    // AWS: instance metadata (::254), the pod identity agent of EKS (::23), and its other local services.
    IpNet::new_assert(v6([0xfd00, 0xec2, 0, 0, 0, 0, 0, 0]), 112),
    // Google Cloud.
    IpNet::new_assert(v6([0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254]), 128),
    // Oracle Cloud.
    IpNet::new_assert(v6([0xfd00, 0xc1, 0, 0, 0, 0, 0xa9fe, 0xa9fe]), 128),
    // Scaleway.
    IpNet::new_assert(v6([0xfd00, 0x42, 0, 0, 0, 0, 0, 0x42]), 128),
    // Akamai (Linode).
    IpNet::new_assert(v6([0xfd00, 0xa9fe, 0xa9fe, 0, 0, 0, 0, 1]), 128),
    // Alibaba Cloud.
    IpNet::new_assert(v6([0xfd00, 0x100, 0, 0, 0, 0, 0x100, 0x200]), 128),
];

/// The IPv4 metadata services of cloud providers, which hand out a machine's credentials. They are
/// treated as special too.
const METADATA: [IpAddr; 9] = [
    // Most clouds; then ECS and EKS of AWS, Tencent Cloud and Scaleway.
    v4(169, 254, 169, 254),
    v4(169, 254, 170, 2),
    v4(169, 254, 170, 23),
    v4(169, 254, 0, 23),
    v4(169, 254, 42, 42),
    // Alibaba Cloud, Volcengine, Azure and Oracle Cloud.
    v4(100, 100, 100, 200),
    v4(100, 96, 0, 96),
    v4(168, 63, 129, 16),
    v4(192, 0, 0, 192),
];

/// The bytes of an IPv6 address that hold the IPv4 address, for each length of a NAT64 prefix (RFC 6052, 2.2).
const NAT64_LAYOUTS: [[usize; 4]; 6] =
    [[4, 5, 6, 7], [5, 6, 7, 9], [6, 7, 9, 10], [7, 9, 10, 11], [9, 10, 11, 12], [12, 13, 14, 15]];

const fn v4(a: u8, b: u8, c: u8, d: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(a, b, c, d))
}

const fn v6(groups: [u16; 8]) -> IpAddr {
    let [a, b, c, d, e, f, g, h] = groups;
    IpAddr::V6(Ipv6Addr::new(a, b, c, d, e, f, g, h))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum NetworkProtocol {
    Tcp,
    Udp,
}

impl fmt::Display for NetworkProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        })
    }
}

/// Whether the range contains exactly one address.
fn is_single(range: &IpNet) -> bool {
    range.prefix_len() == range.max_prefix_len()
}

/// Whether the range names special addresses, as opposed to including some among others.
fn is_special_range(range: &IpNet) -> bool {
    SPECIAL.iter().any(|special| special.contains(range))
        || (is_single(range) && is_special(range.addr()))
}

/// Converts an IPv4-mapped or IPv4-compatible IPv6 address to IPv4.
pub fn canonical_ip(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V6(v6) => match v6.segments() {
            [0, 0, 0, 0, 0, 0, high, low] if high > 0 => embedded(high, low),
            _ => address.to_canonical(),
        },
        IpAddr::V4(_) => address,
    }
}

fn embedded(high: u16, low: u16) -> IpAddr {
    IpAddr::V4(Ipv4Addr::from(u32::from(high) << 16 | u32::from(low)))
}

/// Whether `*` and host names must not match the address.
fn is_special(address: IpAddr) -> bool {
    if SPECIAL.iter().any(|special| special.contains(&address)) || METADATA.contains(&address) {
        return true;
    }
    // Gateways translate these addresses to IPv4.
    let IpAddr::V6(v6) = address else { return false };
    let translated = match v6.segments() {
        // NAT64 with the well-known and the local-use prefix, SIIT, and 6to4.
        [0x64, 0xff9b, 0, 0, 0, 0, high, low]
        | [0x64, 0xff9b, 1, _, 0, 0, high, low]
        | [0, 0, 0, 0, 0xffff, 0, high, low]
        | [0x2002, high, low, ..] => Some(embedded(high, low)),
        // Teredo inverts the client's address.
        [0x2001, 0, .., high, low] => Some(embedded(!high, !low)),
        _ => None,
    };
    // A network may choose any NAT64 prefix. Under an unknown prefix, only exact metadata addresses
    // are matched, because ranges would also match ordinary hosts.
    let embeds_metadata =
        |layout: &[usize; 4]| METADATA.contains(&IpAddr::from(layout.map(|at| v6.octets()[at])));
    translated.is_some_and(is_special) || NAT64_LAYOUTS.iter().any(embeds_metadata)
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum RuleHost {
    Any,
    Name(String),
    /// All subdomains of this domain, but not the domain itself.
    Subdomains(String),
    Range(IpNet),
}

/// A pattern of allowed destinations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkRule {
    host: RuleHost,
    /// `None` matches any port.
    port: Option<u16>,
    /// `None` matches both protocols.
    protocol: Option<NetworkProtocol>,
}

/// A destination to check against the rules.
#[derive(Debug, Clone, Copy)]
pub struct NetworkTarget<'a> {
    /// The names that resolved to this address.
    pub names: &'a [&'a str],
    /// The address, as returned by [`canonical_ip`].
    pub address: IpAddr,
    pub port: u16,
    pub protocol: NetworkProtocol,
    /// Whether it is this machine or another cluster node, which a rule must name by its address.
    pub is_cluster_host: bool,
}

/// Whether any rule allows the target. The default is to deny.
pub fn allows(rules: &[NetworkRule], target: &NetworkTarget<'_>) -> bool {
    rules.iter().any(|rule| rule.allows(target))
}

/// Whether a name may be resolved. A rule must match it by name, because the DNS query itself
/// leaves the cluster.
pub fn allows_lookup(rules: &[NetworkRule], name: &str) -> bool {
    rules.iter().any(|rule| match &rule.host {
        RuleHost::Range(_) => false,
        host => host.matches_name(name),
    })
}

impl RuleHost {
    fn matches_name(&self, name: &str) -> bool {
        match self {
            Self::Any => true,
            Self::Name(expected) => expected == name,
            Self::Subdomains(domain) => is_subdomain(name, domain),
            Self::Range(_) => false,
        }
    }

    fn covers(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Any, Self::Range(range)) => !is_special_range(range),
            (Self::Any, _) => true,
            (Self::Range(range), Self::Range(other)) => range.contains(other),
            (Self::Subdomains(domain), Self::Subdomains(other)) => {
                domain == other || is_subdomain(other, domain)
            }
            (_, Self::Name(name)) => self.matches_name(name),
            _ => false,
        }
    }
}

fn is_subdomain(name: &str, domain: &str) -> bool {
    name.strip_suffix(domain).is_some_and(|rest| rest.len() > 1 && rest.ends_with('.'))
}

impl NetworkRule {
    /// `*:*`, which matches every destination that does not require an explicit address.
    pub const ANYWHERE: Self = Self { host: RuleHost::Any, port: None, protocol: None };

    fn allows(&self, target: &NetworkTarget<'_>) -> bool {
        let NetworkTarget { names, address, port, protocol, is_cluster_host } = *target;
        let reserved = is_cluster_host || is_special(address);
        let host = match &self.host {
            RuleHost::Range(range) => {
                let is_explicit = is_single(range) || is_special_range(range);
                range.contains(&address) && (!reserved || is_explicit)
            }
            RuleHost::Any => !reserved,
            host => !reserved && names.iter().any(|name| host.matches_name(name)),
        };
        host && self.port.is_none_or(|expected| expected == port)
            && self.protocol.is_none_or(|expected| expected == protocol)
    }

    /// Whether this rule allows everything that `other` does, as far as is known without resolving
    /// names.
    pub fn covers(&self, other: &Self) -> bool {
        self.host.covers(&other.host)
            && (self.port.is_none() || self.port == other.port)
            && (self.protocol.is_none() || self.protocol == other.protocol)
    }

    /// Parses a list of rules. The error names the first invalid one.
    pub fn parse_all<T: AsRef<str>>(texts: &[T]) -> Result<Vec<Self>, InvalidNetworkRule> {
        texts.iter().map(|text| text.as_ref().parse()).collect()
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid network rule `{text}`: {reason}; expected HOST:PORT, such as api.example.org:443, \
     *.example.org:443, 10.1.0.0/16:5432/udp, [2001:db8::]/32:* or *:443"
)]
pub struct InvalidNetworkRule {
    text: String,
    reason: &'static str,
}

impl FromStr for NetworkRule {
    type Err = InvalidNetworkRule;

    fn from_str(text: &str) -> Result<Self, InvalidNetworkRule> {
        let invalid =
            |reason| InvalidNetworkRule { text: text.chars().take(MAX_NAME).collect(), reason };
        let rule = text.trim().to_ascii_lowercase();
        let (rest, protocol) = match rule.rsplit_once('/') {
            Some((rest, "tcp")) => (rest, Some(NetworkProtocol::Tcp)),
            Some((rest, "udp")) => (rest, Some(NetworkProtocol::Udp)),
            _ => (rule.as_str(), None),
        };
        let (host, port) = rest.rsplit_once(':').ok_or_else(|| invalid("the port is missing"))?;
        let port = match port {
            "*" => None,
            port => match port.parse() {
                Ok(port) if port > 0 => Some(port),
                _ => return Err(invalid("the port must be 1 to 65535 or *")),
            },
        };
        Ok(Self { host: host.parse().map_err(invalid)?, port, protocol })
    }
}

impl FromStr for RuleHost {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        if text == "*" {
            return Ok(Self::Any);
        }
        let (host, bits) = match text.split_once('/') {
            Some((host, bits)) => {
                (host, Some(bits.parse::<u8>().map_err(|_| "invalid prefix length")?))
            }
            None => (text, None),
        };
        let address = match host.strip_prefix('[').map(|host| host.strip_suffix(']')) {
            Some(host) => {
                let host = host.and_then(|host| host.parse::<Ipv6Addr>().ok());
                Some(IpAddr::V6(host.ok_or("invalid IPv6 address")?))
            }
            None => host.parse::<Ipv4Addr>().ok().map(IpAddr::V4),
        };
        match address {
            Some(address) => {
                let range = parse_range(address, bits).ok_or("the prefix length is too large")?;
                Ok(Self::Range(range))
            }
            None if bits.is_some() => Err("a prefix length requires an IP address"),
            None => parse_name(host),
        }
    }
}

/// Builds the range of a rule. An IPv4 range in IPv6 notation is converted to IPv4.
fn parse_range(address: IpAddr, bits: Option<u8>) -> Option<IpNet> {
    let bits = bits.unwrap_or(if address.is_ipv4() { 32 } else { 128 });
    let range = match (address, canonical_ip(address)) {
        (IpAddr::V6(_), ipv4 @ IpAddr::V4(_)) if bits >= 96 => IpNet::new(ipv4, bits - 96),
        _ => IpNet::new(address, bits),
    };
    Some(range.ok()?.trunc())
}

fn parse_name(text: &str) -> Result<RuleHost, &'static str> {
    let host = normalize_name(text);
    let (host, is_wildcard) = match host.strip_prefix("*.") {
        Some(host) => (host, true),
        None => (host.as_str(), false),
    };
    let plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    let is_label = |label: &str| (1..=MAX_LABEL).contains(&label.len()) && label.chars().all(plain);
    if host.len() > MAX_NAME || !host.split('.').all(is_label) {
        return Err("invalid host name");
    }
    // Resolvers interpret such names as IPv4 addresses in obscure notations.
    let last = host.rsplit('.').next().unwrap_or_default();
    if last.starts_with("0x") || last.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err("invalid IPv4 address");
    }
    Ok(if is_wildcard {
        RuleHost::Subdomains(host.to_owned())
    } else {
        RuleHost::Name(host.to_owned())
    })
}

/// Converts a name to lower case and removes a trailing dot.
pub fn normalize_name(name: &str) -> String {
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

#[cfg(test)]
#[path = "rules_tests.rs"]
mod tests;
