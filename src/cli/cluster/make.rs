//! Making a new local cluster: addresses, id, authority, cluster file.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::path::Path;

use super::layout::ClusterDirectory;
use crate::cli::cert;
use crate::cli::exit::{CliError, ExitCodes};
use crate::cli::secret;
use crate::config::{ClusterConfig, NodeAddress, NodeOptions, OtlpEndpoint, pem};
use crate::id::{ClusterId, NodeId};
use crate::wire::members::TokenHash;
use crate::wire::token;

/// Where ports are picked: below those that the system gives to outgoing connections, so that a
/// node finds its ports free when it is started again.
const PORTS: Range<u16> = 15_000..32_000;
/// Tries at a free port, of 17,000 that there are.
const TRIES: usize = 1000;

/// What a new cluster is made from.
pub struct NewClusterSpec<'a> {
    /// Its name.
    pub name: &'a str,
    /// How many nodes, when no file says.
    pub nodes: usize,
    /// A file with its addresses.
    pub config: Option<&'a Path>,
}

/// Makes the cluster's file and authority. The file comes last: as long as it is missing, there is
/// no cluster, and a command that was broken off has left nothing that counts.
pub fn make(
    layout: &ClusterDirectory,
    wanted: &NewClusterSpec<'_>,
) -> Result<ClusterConfig, CliError> {
    if layout.has_strangers()? {
        let dir = layout.root().display();
        let message = format!("{dir} is not empty and holds no cluster: name another --data-dir");
        return Err(CliError::local(message));
    }
    let mut config = match wanted.config {
        Some(file) => ClusterConfig::load(file).map_err(|e| usage(e.to_string()))?,
        None => pick(wanted.name, wanted.nodes)?,
    };
    let id = config.cluster_id().unwrap_or_else(ClusterId::random);
    config.id = Some(id.to_string());
    if config.admin_token_hash.is_none() {
        let token = token::draw();
        secret::write(&layout.admin_token(), &token)?;
        config.admin_token_hash = Some(TokenHash::of(&token).to_string());
    }
    let ca = layout.ca();
    if ca.exists() {
        std::fs::remove_dir_all(&ca).map_err(|error| CliError::file(&ca, &error))?;
    }
    cert::create_authority(id, &ca)?;
    let text = toml::to_string(&config)
        .map_err(|error| CliError::local(format!("the cluster file is no TOML: {error}")))?;
    let text = format!("# Made by `faasm cluster up`.\n{text}");
    write_whole(&layout.config(), text.as_bytes())?;
    Ok(config)
}

/// Makes the certificates that are missing.
pub fn issue_certificates(
    layout: &ClusterDirectory,
    config: &ClusterConfig,
) -> Result<(), CliError> {
    for node in &config.nodes {
        let certs = layout.certs(NodeId(node.id));
        if !certs.join("node.pem").exists() {
            let ips = [node.quic.ip(), node.http.ip()];
            cert::issue(&layout.ca(), NodeId(node.id), &ips, &certs)?;
        }
    }
    // Whichever of them leads first makes the authority known to the cluster.
    config
        .voters()
        .into_iter()
        .try_for_each(|founder| share_authority(layout, &layout.certs(founder)))
}

/// Puts the authority's key beside a founder's certificate, if that is of this very authority.
fn share_authority(layout: &ClusterDirectory, certs: &Path) -> Result<(), CliError> {
    let read = |path: &Path| pem::read(path).map_err(|error| CliError::file(path, &error));
    let (ours, theirs) = (layout.ca().join("ca.pem"), certs.join("ca.pem"));
    let key = certs.join("ca-key.pem");
    if key.exists() || !ours.exists() || read(&ours)? != read(&theirs)? {
        return Ok(());
    }
    let text = read(&layout.ca().join("ca-key.pem"))?;
    secret::write(&key, text.trim_end())
}

/// Keeps a copy of the options, checked, for this start and later ones.
pub fn keep_options(layout: &ClusterDirectory, file: &Path) -> Result<(), CliError> {
    let (_, text) = NodeOptions::load_with_text(file).map_err(|error| usage(error.to_string()))?;
    write_whole(&layout.options(), text.as_bytes())
}

/// Sets `monitor.otlp` in the settings that are kept.
pub fn keep_collector(layout: &ClusterDirectory, collector: &OtlpEndpoint) -> Result<(), CliError> {
    let path = layout.options();
    let text = match path.exists() {
        true => NodeOptions::load_with_text(&path).map_err(|error| usage(error.to_string()))?.1,
        false => String::new(),
    };
    let mut options: toml::Table =
        text.parse().map_err(|error| usage(format!("{}: {error}", path.display())))?;
    if let toml::Value::Table(monitor) =
        options.entry("monitor").or_insert(toml::Table::new().into())
    {
        monitor.insert("otlp".to_owned(), collector.url().as_str().into());
    }
    write_whole(&path, options.to_string().as_bytes())
}

/// Says what of the request does not fit the cluster that is there.
pub fn check_fits(
    layout: &ClusterDirectory,
    config: &ClusterConfig,
    nodes: Option<usize>,
    file: Option<&Path>,
) -> Result<(), CliError> {
    let dir = layout.root().display();
    if let Some(nodes) = nodes.filter(|nodes| *nodes != config.nodes.len()) {
        return Err(usage(format!(
            "the cluster in {dir} has {} nodes, not {nodes}: leave --nodes out, or make another \
             with --data-dir",
            config.nodes.len()
        )));
    }
    if let Some(file) = file {
        let wanted = ClusterConfig::load(file).map_err(|error| usage(error.to_string()))?;
        if wanted.nodes != config.nodes {
            return Err(usage(format!(
                "the cluster in {dir} has other nodes than {}: leave --config out, or make another \
                 with --data-dir",
                file.display()
            )));
        }
    }
    Ok(())
}

/// A cluster of `nodes` nodes on free ports of loopback.
fn pick(name: &str, nodes: usize) -> Result<ClusterConfig, CliError> {
    // Held until all are picked, so that none is picked twice.
    let mut held = Vec::with_capacity(nodes);
    let mut addresses = Vec::with_capacity(nodes);
    for id in 1..=nodes as u64 {
        let (quic, udp) = free(UdpSocket::bind)?;
        let (http, tcp) = free(TcpListener::bind)?;
        held.push((udp, tcp));
        addresses.push(NodeAddress { id, quic, http });
    }
    Ok(ClusterConfig {
        name: name.to_owned(),
        id: None,
        admin_token_hash: None,
        founders: Vec::new(),
        nodes: addresses,
    })
}

fn free<T>(bind: fn(SocketAddr) -> std::io::Result<T>) -> Result<(SocketAddr, T), CliError> {
    for _ in 0..TRIES {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, rand::random_range(PORTS)));
        if let Ok(bound) = bind(address) {
            return Ok((address, bound));
        }
    }
    let message = format!("no free port found on 127.0.0.1 from {} to {}", PORTS.start, PORTS.end);
    Err(CliError::local(message))
}

/// Writes a file so that it is there whole or not at all.
pub fn write_whole(path: &Path, bytes: &[u8]) -> Result<(), CliError> {
    let failed = |error| CliError::file(path, &error);
    let part = path.with_extension("part");
    let mut file = std::fs::File::create(&part).map_err(failed)?;
    std::io::Write::write_all(&mut file, bytes).map_err(failed)?;
    file.sync_all().map_err(failed)?;
    std::fs::rename(&part, path).map_err(failed)
}

fn usage(message: String) -> CliError {
    CliError::new(ExitCodes::Usage, message)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    const THREE: NewClusterSpec<'_> = NewClusterSpec { name: "test", nodes: 3, config: None };

    #[test]
    fn a_new_cluster_has_an_id_free_ports_and_certificates() {
        let dir = tempfile::tempdir().unwrap();
        let layout = ClusterDirectory::new(dir.path());
        let made = make(&layout, &THREE).unwrap();
        assert_eq!(layout.load().unwrap(), made);
        assert!(made.cluster_id().is_some());
        for node in &made.nodes {
            assert!(PORTS.contains(&node.quic.port()) && PORTS.contains(&node.http.port()));
        }
        issue_certificates(&layout, &made).unwrap();
        for node in 1..=3 {
            let identity = crate::net::NodeIdentity::load(&layout.certs(NodeId(node)));
            assert!(identity.is_ok(), "{identity:?}");
        }
        let token = std::fs::read_to_string(layout.admin_token()).unwrap();
        let hash = TokenHash::of(token.trim()).to_string();
        assert_eq!(made.admin_token_hash, Some(hash));
        for secret in [layout.admin_token(), layout.certs(NodeId(3)).join("ca-key.pem")] {
            let mode = std::fs::metadata(&secret).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{}", secret.display());
        }
        // Again is fine, and changes nothing.
        let before = std::fs::read(layout.certs(NodeId(1)).join("node.pem")).unwrap();
        issue_certificates(&layout, &made).unwrap();
        let after = std::fs::read(layout.certs(NodeId(1)).join("node.pem")).unwrap();
        assert_eq!(before, after);
    }

    #[test]
    fn a_cluster_that_was_half_made_is_made_anew() {
        let dir = tempfile::tempdir().unwrap();
        let layout = ClusterDirectory::new(dir.path());
        let first = make(&layout, &THREE).unwrap();
        std::fs::remove_file(layout.config()).unwrap();
        let second = make(&layout, &THREE).unwrap();
        assert_ne!(first.id, second.id);
        issue_certificates(&layout, &second).unwrap();
    }

    #[test]
    fn the_addresses_of_a_file_are_taken() {
        let dir = tempfile::tempdir().unwrap();
        let layout = ClusterDirectory::new(dir.path());
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("cluster/local.toml");
        let wanted = NewClusterSpec { config: Some(&file), ..THREE };
        let made = make(&layout, &wanted).unwrap();
        assert_eq!(made.nodes, ClusterConfig::load(&file).unwrap().nodes);
        assert!(check_fits(&layout, &made, Some(3), Some(&file)).is_ok());
        let error = check_fits(&layout, &made, Some(4), None).unwrap_err();
        assert!(
            error.exit == ExitCodes::Usage && error.message.contains("3 nodes, not 4"),
            "{error}"
        );
    }

    #[test]
    fn other_peoples_directories_are_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("n1")).unwrap();
        let error = make(&ClusterDirectory::new(dir.path()), &THREE).unwrap_err();
        assert!(error.message.contains("not empty"), "{error}");
    }
}
