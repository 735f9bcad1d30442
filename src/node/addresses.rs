//! This node's addresses: those that it binds, those in its certificate, and those in the member
//! table, which it corrects after a move.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::{Duration, Instant};

use anyhow::Context;
use faasm_config::{Host, HostPort, NodeAddress, NodeConfig};
use faasm_consensus::Consensus;
use faasm_gateway::dns_names;
use faasm_net::Net;
use faasm_types::id::NodeId;
use faasm_wire::consensus::ConsensusCommand;
use faasm_wire::consensus::members::MemberCommand;

/// How often a node whose address is not recorded yet checks for a session.
const RECORD_INTERVAL: Duration = Duration::from_millis(250);
/// Much longer than a leader election.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the members' names are resolved while no peer connects or disconnects.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(30);
/// Limits the rate of lookups while the peers' status keeps changing.
const MIN_RESOLVE_INTERVAL: Duration = Duration::from_millis(500);

/// The address to bind: `listen` if it is set, or else what the advertised address resolves to.
pub(super) async fn bind_address(
    listen: Option<SocketAddr>,
    advertised: &HostPort,
) -> anyhow::Result<SocketAddr> {
    if let Some(listen) = listen {
        return Ok(listen);
    }
    let found = tokio::net::lookup_host(advertised.to_string()).await;
    let found = found.with_context(|| format!("failed to resolve {advertised}"))?;
    found.min_by_key(SocketAddr::is_ipv6).with_context(|| format!("{advertised} has no address"))
}

/// The hosts that this node's certificate must list, because clients may connect to them.
pub(super) fn certificate_hosts(config: &NodeConfig, advertised: &NodeAddress) -> Vec<Host> {
    let mut hosts = vec![advertised.http.host()];
    match config.options.addresses.http.map(|listen| listen.ip()) {
        // Port forwarding and health checks arrive through loopback.
        Some(ip) if ip.is_unspecified() => hosts.extend([
            Host::Name("localhost".into()),
            Host::Ip(Ipv4Addr::LOCALHOST.into()),
            Host::Ip(Ipv6Addr::LOCALHOST.into()),
        ]),
        Some(ip) => hosts.push(Host::Ip(ip)),
        None => {}
    }
    hosts.extend(config.options.gateway.tls_names.iter().cloned());
    // A joining node may use a name in the operator's certificate, but trusts only the cluster's CA.
    match config.options.gateway.certificate_files().as_ref().map(dns_names) {
        Some(Ok(names)) => hosts.extend(names),
        Some(Err(error)) => tracing::warn!(%error, "failed to read the certificate's names"),
        None => {}
    }
    hosts
}

/// Announces and records this node's addresses, and tracks those of the others.
pub(super) fn maintain(
    config: &NodeConfig,
    advertised: &NodeAddress,
    net: &Net,
    consensus: &Consensus,
) -> impl Future<Output = ()> + use<> {
    let mut seeds = super::peers::seeds(config.node, &config.data_dir, &config.cluster);
    seeds.extend_from_slice(&config.options.addresses.seeds);
    let discover = net.discover(advertised.quic.clone(), seeds);
    let record = record_addresses(advertised.clone(), consensus.clone());
    let resolve = resolve_members(net.clone(), consensus.clone());
    async move {
        tokio::join!(discover, record, resolve);
    }
}

/// Proposes this node's addresses whenever the member table has others, until consensus stops.
async fn record_addresses(advertised: NodeAddress, consensus: Consensus) {
    if !advertised.quic.is_dialable() {
        return;
    }
    let node = NodeId(advertised.id);
    let (quic, http) = (advertised.quic.to_string(), advertised.http.to_string());
    let mut changes = consensus.watch_membership();
    loop {
        let members = changes.borrow_and_update().clone();
        if members.get(node).is_none_or(|member| member.quic == quic && member.http == http) {
            if changes.changed().await.is_err() {
                return;
            }
            continue;
        }
        // Without a session, the table may be out of date, and there may be no quorum.
        if consensus.session_is_live() {
            let set = MemberCommand::SetAddress { node, quic: quic.clone(), http: http.clone() };
            let deadline = Instant::now() + PROPOSAL_TIMEOUT;
            match consensus.propose(ConsensusCommand::Member(set), deadline).await {
                Ok(_) => tracing::info!(quic, http, "recorded this node's new addresses"),
                Err(error) => {
                    tracing::warn!(%error, "failed to record this node's new addresses; retrying");
                }
            }
        }
        tokio::time::sleep(RECORD_INTERVAL).await;
    }
}

/// Publishes the IP addresses behind the members' DNS names, so that network rules can keep
/// functions away from them. A name that does not resolve keeps its previous addresses.
async fn resolve_members(net: Net, consensus: Consensus) {
    let (mut peers, mut members) = (net.peers(), consensus.watch_membership());
    let mut known: BTreeMap<String, Vec<IpAddr>> = BTreeMap::new();
    loop {
        let texts = consensus.members().into_iter().flat_map(|member| [member.quic, member.http]);
        let names: BTreeMap<String, HostPort> = texts
            .filter_map(|text| text.parse::<HostPort>().ok())
            .filter(|address| matches!(address, HostPort::Name(..)))
            .map(|address| (address.host().to_string(), address))
            .collect();
        known.retain(|name, _| names.contains_key(name));
        let lookups = names.values().map(|address| net.resolve(address));
        for (name, found) in names.keys().zip(futures_util::future::join_all(lookups).await) {
            if let Ok(found) = found {
                known.insert(name.clone(), found.iter().map(SocketAddr::ip).collect());
            }
        }
        consensus.set_resolved_addresses(known.values().flatten().copied().collect());
        tokio::time::sleep(MIN_RESOLVE_INTERVAL).await;
        tokio::select! {
            changed = members.changed() => if changed.is_err() { return },
            changed = peers.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(RESOLVE_INTERVAL) => {}
        }
    }
}
