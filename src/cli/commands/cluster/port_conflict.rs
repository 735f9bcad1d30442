//! Detects port conflicts before a node is started; afterwards, whatever responds at its address
//! could be mistaken for the node.

use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;

use faasm_config::NodeAddress;
use faasm_node::setup::{probe_tcp, socket_address, wait_until_free};
use faasm_types::id::NodeId;

use crate::exit::{CliError, CliResult};

/// The `TCP_LISTEN` state in `/proc/net/tcp`.
const TCP_LISTEN: &str = "0A";

/// Fails if one of the node's addresses is in use, naming the process that uses it.
pub fn check_free(node: &NodeAddress) -> CliResult<()> {
    let (http, quic) = (socket_address(&node.http)?, socket_address(&node.quic)?);
    wait_until_free(http, quic);
    let bound = [(http, "tcp", probe_tcp(http)), (quic, "udp", UdpSocket::bind(quic).map(drop))];
    for (address, table, bound) in bound {
        if bound.is_err_and(|error| error.kind() == ErrorKind::AddrInUse) {
            let who =
                describe_holder(address, table).unwrap_or_else(|| "another program".to_owned());
            return Err(CliError::local(format!(
                "failed to start {}: {address} is in use by {who}; stop it, or create a cluster \
                 with other addresses in another --data-dir",
                NodeId(node.id)
            )));
        }
    }
    Ok(())
}

/// Like [`check_free`], for the address of a node's web listener, which can be changed.
pub fn check_web_free(node: NodeId, address: SocketAddr) -> CliResult<()> {
    if !probe_tcp(address).is_err_and(|error| error.kind() == ErrorKind::AddrInUse) {
        return Ok(());
    }
    let who = describe_holder(address, "tcp").unwrap_or_else(|| "another program".to_owned());
    Err(CliError::local(format!(
        "failed to start {node}: its web address {address} is in use by {who}; choose other \
         ports with --web PORT, or use --no-web"
    )))
}

/// Describes the process that is bound to an address; `None` if it belongs to another user.
fn describe_holder(address: SocketAddr, table: &str) -> Option<String> {
    let inodes: Vec<String> = [table.to_owned(), format!("{table}6")]
        .iter()
        .filter_map(|table| std::fs::read_to_string(format!("/proc/net/{table}")).ok())
        .flat_map(|text| socket_links(&text, address.port(), table == "tcp"))
        .collect();
    let has_socket = |process: &Path| {
        let files = std::fs::read_dir(process.join("fd")).into_iter().flatten().flatten();
        let mut links = files.filter_map(|file| std::fs::read_link(file.path()).ok());
        links.any(|link| inodes.iter().any(|inode| link.as_os_str() == inode.as_str()))
    };
    let entries = std::fs::read_dir("/proc").ok()?.flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let (pid, process) = pids
        .map(|pid| (pid, Path::new("/proc").join(pid.to_string())))
        .find(|(_, process)| has_socket(process))?;
    let line = std::fs::read(process.join("cmdline")).ok()?;
    let words: Vec<String> =
        line.split(|byte| *byte == 0).map(|word| String::from_utf8_lossy(word).into()).collect();
    let command_line = || format!("process {pid} ({})", words.join(" ").trim());
    Some(describe_node(&words).unwrap_or_else(command_line))
}

/// The link targets in `/proc/PID/fd` of the sockets that are bound to `port`.
fn socket_links(table: &str, port: u16, listening_only: bool) -> Vec<String> {
    let port = format!(":{port:04X}");
    let inode = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let is_match =
            fields.get(1)?.ends_with(&port) && (!listening_only || *fields.get(3)? == TCP_LISTEN);
        fields.get(9).filter(|_| is_match).map(|inode| format!("socket:[{inode}]"))
    };
    table.lines().filter_map(inode).collect()
}

/// Describes the cluster or node that a `faasm node` command line belongs to.
fn describe_node(words: &[String]) -> Option<String> {
    let at = words.iter().position(|word| word == "--data-dir")?;
    let dir = Path::new(words.get(at + 1).filter(|_| words.iter().any(|word| word == "node"))?);
    let cluster = dir.parent().filter(|parent| parent.join("cluster.toml").exists());
    Some(match cluster {
        Some(cluster) => format!("the cluster in {}", cluster.display()),
        None => format!("the node in {}", dir.display()),
    })
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_probe_accepts_no_connection() {
        // No other test listens on this host, and it is not the client's source address.
        let address = TcpListener::bind("127.0.0.77:0").unwrap().local_addr().unwrap();
        // A process that another test is spawning may have inherited the listener.
        wait_until_free(address, address);
        let client = std::thread::spawn(move || {
            let is_rejected = |error: std::io::Error| error.kind() == ErrorKind::ConnectionRefused;
            (0..20_000).all(|_| TcpStream::connect(address).is_err_and(is_rejected))
        });
        while !client.is_finished() {
            check_web_free(NodeId(1), address).unwrap();
        }
        assert!(client.join().unwrap(), "every connection should be rejected");
    }

    #[test]
    fn the_error_names_the_process_that_uses_the_address() {
        let (tcp, udp) = (TcpListener::bind("127.0.0.1:0"), UdpSocket::bind("127.0.0.1:0"));
        let (tcp, udp) = (tcp.unwrap(), udp.unwrap());
        let (http, quic) = (tcp.local_addr().unwrap(), udp.local_addr().unwrap());
        let me = format!("process {} (", std::process::id());
        for (address, table) in [(http, "tcp"), (quic, "udp")] {
            assert!(describe_holder(address, table).unwrap().starts_with(&me), "{table}");
        }
        let node = NodeAddress { id: 2, quic: quic.into(), http: http.into(), zone: None };
        let error = check_free(&node).unwrap_err().message;
        assert!(error.contains(&format!("start n2: {http} is in use by {me}")), "{error}");
        drop(tcp);
        assert!(check_free(&node).unwrap_err().message.contains(&quic.to_string()));
        drop(udp);
        assert!(check_free(&node).is_ok());
    }

    #[test]
    fn a_node_is_described_by_its_directory() {
        let dir = tempfile::tempdir().unwrap();
        let line = |dir: &Path| {
            let words = ["faasm", "node", "--detach", "--data-dir", dir.to_str().unwrap(), ""];
            describe_node(&words.map(str::to_owned)).unwrap()
        };
        let root = dir.path().display();
        assert_eq!(line(&dir.path().join("n1")), format!("the node in {root}/n1"));
        std::fs::write(dir.path().join("cluster.toml"), "").unwrap();
        assert_eq!(line(&dir.path().join("n1")), format!("the cluster in {root}"));
        assert_eq!(describe_node(&["cat".to_owned(), "--data-dir".to_owned()]), None);
    }
}
