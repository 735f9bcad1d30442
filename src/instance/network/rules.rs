//! Which addresses a function may connect to: pure decisions on rules, names and addresses.
//!
//! A rule is `HOST:PORT`, with `/tcp` or `/udp` behind it if only one of them is meant. HOST is a name, `*.`
//! and a name for all below it, an address, a range of addresses, or `*`; PORT is a number or `*`.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use ipnet::IpNet;

/// Longest name of a host, in bytes, as DNS has it.
const MAX_NAME: usize = 253;
/// Longest part of one.
const MAX_LABEL: usize = 63;

/// Addresses that neither `*` nor a name ever means: who wants one must name it, or a range within the same
/// line of this table. They are the machine itself, its link, and the IPv6 metadata services of clouds.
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

/// The IPv4 metadata services of clouds, which hand out a machine's credentials. They are special too.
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

/// How bytes travel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum NetworkProtocol {
    /// TCP.
    Tcp,
    /// UDP.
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

/// The address that is reached by this one: IPv4 has several forms in IPv6.
pub fn plain(address: IpAddr) -> IpAddr {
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

/// Whether neither `*` nor a name means it.
fn is_special(address: IpAddr) -> bool {
    if SPECIAL.iter().any(|special| special.contains(&address)) || METADATA.contains(&address) {
        return true;
    }
    // Gateways take these to IPv4.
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
    // A network may choose any NAT64 prefix. Only whole metadata addresses are looked for under an unknown
    // one, since ranges would match ordinary hosts.
    let holds_metadata =
        |layout: &[usize; 4]| METADATA.contains(&IpAddr::from(layout.map(|at| v6.octets()[at])));
    translated.is_some_and(is_special) || NAT64_LAYOUTS.iter().any(holds_metadata)
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum RuleHost {
    Any,
    Name(String),
    /// All names that end in a dot and this.
    Below(String),
    Range(IpNet),
}

/// What a function may connect to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkRule {
    host: RuleHost,
    /// `None` for all.
    port: Option<u16>,
    /// `None` for both.
    protocol: Option<NetworkProtocol>,
}

/// A place to connect to.
#[derive(Debug, Clone, Copy)]
pub struct NetworkTarget<'a> {
    /// The names for which this address was found.
    pub names: &'a [&'a str],
    /// The address, as [`plain`] has it.
    pub address: IpAddr,
    /// The port.
    pub port: u16,
    /// The protocol.
    pub protocol: NetworkProtocol,
    /// Whether it is a node of the cluster, or this machine: then it must be named by its address.
    pub is_own: bool,
}

/// Whether one of the rules allows it. Without a rule nothing is.
pub fn allows(rules: &[NetworkRule], target: &NetworkTarget<'_>) -> bool {
    rules.iter().any(|rule| rule.allows(target))
}

/// Whether a name may be looked up: only what a rule means by name, since the question itself leaves the cluster.
pub fn names(rules: &[NetworkRule], name: &str) -> bool {
    rules.iter().any(|rule| match &rule.host {
        RuleHost::Range(_) => false,
        host => host.means_name(name),
    })
}

impl RuleHost {
    fn means_name(&self, name: &str) -> bool {
        match self {
            Self::Any => true,
            Self::Name(own) => own == name,
            Self::Below(above) => is_below(name, above),
            Self::Range(_) => false,
        }
    }

    fn covers(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Any, Self::Range(range)) => !is_special_range(range),
            (Self::Any, _) => true,
            (Self::Range(range), Self::Range(other)) => range.contains(other),
            (Self::Below(above), Self::Below(other)) => above == other || is_below(other, above),
            (_, Self::Name(name)) => self.means_name(name),
            _ => false,
        }
    }
}

fn is_below(name: &str, above: &str) -> bool {
    name.strip_suffix(above).is_some_and(|rest| rest.len() > 1 && rest.ends_with('.'))
}

impl NetworkRule {
    /// `*:*`: all that need not be named by its address.
    pub const ANYWHERE: Self = Self { host: RuleHost::Any, port: None, protocol: None };

    fn allows(&self, target: &NetworkTarget<'_>) -> bool {
        let NetworkTarget { names, address, port, protocol, is_own } = *target;
        let reserved = is_own || is_special(address);
        let host = match &self.host {
            RuleHost::Range(range) => {
                let named = is_single(range) || is_special_range(range);
                range.contains(&address) && (!reserved || named)
            }
            RuleHost::Any => !reserved,
            host => !reserved && names.iter().any(|name| host.means_name(name)),
        };
        host && self.port.is_none_or(|own| own == port)
            && self.protocol.is_none_or(|own| own == protocol)
    }

    /// Whether it means all that another one does, as far as can be told without looking names up.
    pub fn covers(&self, other: &Self) -> bool {
        self.host.covers(&other.host)
            && (self.port.is_none() || self.port == other.port)
            && (self.protocol.is_none() || self.protocol == other.protocol)
    }

    /// Reads several; an error names the first that is none.
    pub fn parse_all<T: AsRef<str>>(texts: &[T]) -> Result<Vec<Self>, String> {
        texts.iter().map(|text| text.as_ref().parse()).collect()
    }
}

impl FromStr for NetworkRule {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = |why: &str| {
            let text: String = text.chars().take(MAX_NAME).collect();
            format!(
                "`{text}`: {why}; write HOST:PORT, as in api.example.org:443, *.example.org:443, \
                 10.1.0.0/16:5432/udp, [2001:db8::]/32:* or *:443"
            )
        };
        let rule = text.trim().to_ascii_lowercase();
        let (rest, protocol) = match rule.rsplit_once('/') {
            Some((rest, "tcp")) => (rest, Some(NetworkProtocol::Tcp)),
            Some((rest, "udp")) => (rest, Some(NetworkProtocol::Udp)),
            _ => (rule.as_str(), None),
        };
        let (host, port) = rest.rsplit_once(':').ok_or_else(|| wrong("a port is missing"))?;
        let port = match port {
            "*" => None,
            port => match port.parse() {
                Ok(port) if port > 0 => Some(port),
                _ => return Err(wrong("that is not a port")),
            },
        };
        Ok(Self { host: host.parse().map_err(wrong)?, port, protocol })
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
                (host, Some(bits.parse::<u8>().map_err(|_| "that is not a range")?))
            }
            None => (text, None),
        };
        let address = match host.strip_prefix('[').map(|host| host.strip_suffix(']')) {
            Some(host) => {
                let host = host.and_then(|host| host.parse::<Ipv6Addr>().ok());
                Some(IpAddr::V6(host.ok_or("that is not an address")?))
            }
            None => host.parse::<Ipv4Addr>().ok().map(IpAddr::V4),
        };
        match address {
            Some(address) => {
                let range = range(address, bits).ok_or("that is not a range")?;
                Ok(Self::Range(range))
            }
            None if bits.is_some() => Err("only addresses have ranges"),
            None => name(host),
        }
    }
}

/// The range of a rule. One of IPv4 in a form of IPv6 is the same one of IPv4.
fn range(address: IpAddr, bits: Option<u8>) -> Option<IpNet> {
    let bits = bits.unwrap_or(if address.is_ipv4() { 32 } else { 128 });
    let range = match (address, plain(address)) {
        (IpAddr::V6(_), short @ IpAddr::V4(_)) if bits >= 96 => IpNet::new(short, bits - 96),
        _ => IpNet::new(address, bits),
    };
    Some(range.ok()?.trunc())
}

fn name(text: &str) -> Result<RuleHost, &'static str> {
    let host = plain_name(text);
    let (host, below) = match host.strip_prefix("*.") {
        Some(host) => (host, true),
        None => (host.as_str(), false),
    };
    let plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    let is_label = |label: &str| (1..=MAX_LABEL).contains(&label.len()) && label.chars().all(plain);
    if host.len() > MAX_NAME || !host.split('.').all(is_label) {
        return Err("that is not a host");
    }
    // Resolvers take such names for addresses, in forms that nobody expects.
    let last = host.rsplit('.').next().unwrap_or_default();
    if last.starts_with("0x") || last.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err("that is not an address");
    }
    Ok(if below { RuleHost::Below(host.to_owned()) } else { RuleHost::Name(host.to_owned()) })
}

/// A name as rules have it.
pub fn plain_name(name: &str) -> String {
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

#[cfg(test)]
#[path = "rules_tests.rs"]
mod tests;
