//! The addresses of a local cluster's web listeners. They are kept apart from the cluster file,
//! because they can be added and removed later, and a cluster that has none opens no port.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use faasm_config::{ClusterConfig, read_toml};
use faasm_node::setup::{socket_address, write_atomically};
use faasm_types::id::NodeId;

use super::ports::{LocalNodeAddresses, PortPicker};
use crate::exit::{CliError, CliResult};
use crate::local::layout::ClusterDirectory;

/// The address of each node that has a web listener, by the node's name.
type WebAddresses = BTreeMap<String, SocketAddr>;

/// The address of a node's web listener, if it has one.
pub fn address(layout: &ClusterDirectory, node: NodeId) -> CliResult<Option<SocketAddr>> {
    Ok(load(layout)?.get(&node.to_string()).copied())
}

/// The ports of all web listeners, whether or not their nodes have bound them yet.
pub fn ports(layout: &ClusterDirectory) -> CliResult<Vec<u16>> {
    Ok(load(layout)?.values().map(SocketAddr::port).collect())
}

/// Gives every node a listener: on consecutive ports from `first_port`, or else on the port that it
/// already has or on a free one.
pub(super) fn enable(
    layout: &ClusterDirectory,
    config: &ClusterConfig,
    workers: &[LocalNodeAddresses],
    first_port: Option<u16>,
) -> CliResult<()> {
    let mut addresses = if first_port.is_some() { WebAddresses::new() } else { load(layout)? };
    let mut picker = PortPicker::avoiding([]);
    for (index, node) in config.nodes.iter().enumerate() {
        let name = NodeId(node.id).to_string();
        if addresses.contains_key(&name) {
            continue;
        }
        let ip = socket_address(&node.http)?.ip();
        let on_host = |port| SocketAddr::new(ip, port);
        let is_taken = |port: u16| {
            config.nodes.iter().any(|other| other.http == node.http.host().with_port(port))
                || workers.iter().any(|worker| worker.http == node.http.host().with_port(port))
                || addresses.values().any(|other| *other == on_host(port))
        };
        let port = match first_port {
            Some(first) => {
                let port = u16::try_from(usize::from(first) + index).ok();
                port.filter(|port| !is_taken(*port)).ok_or_else(|| {
                    CliError::usage(format!(
                        "--web {first}: the nodes need consecutive ports up to 65535 that the \
                         cluster does not use already"
                    ))
                })?
            }
            None => loop {
                let port = picker.pick_tcp()?.port();
                if !is_taken(port) {
                    break port;
                }
            },
        };
        addresses.insert(name, on_host(port));
    }
    save(layout, &addresses)
}

pub fn disable(layout: &ClusterDirectory) -> CliResult<()> {
    save(layout, &WebAddresses::new())
}

fn load(layout: &ClusterDirectory) -> CliResult<WebAddresses> {
    match layout.web().exists() {
        true => read_toml(&layout.web()).map_err(CliError::local),
        false => Ok(WebAddresses::new()),
    }
}

fn save(layout: &ClusterDirectory, addresses: &WebAddresses) -> CliResult<()> {
    let text = toml::to_string(addresses).map_err(CliError::local)?;
    Ok(write_atomically(&layout.web(), text.as_bytes())?)
}
