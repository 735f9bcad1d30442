//! Nodes that form a cluster unattended and change their addresses. Each test has a loopback
//! network of its own, in which a host is identified by the last byte of its address.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use faasm::api::calls::NodesView;
use faasm_testkit::commands::{binary, reaper};
use faasm_testkit::wait::wait_for;

const TOKEN: &str = "faasm_0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
const TIMEOUT: Duration = Duration::from_secs(90);

/// Nodes whose data directories are numbered.
struct Network {
    prefix: String,
    port: u16,
    running: BTreeMap<u8, Child>,
    reaper: Child,
    dir: tempfile::TempDir,
}

impl Network {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let prefix = format!("127.{}.{}", rand::random_range(1..255), rand::random::<u8>());
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        fs::write(dir.path().join("value"), "kept").unwrap();
        Self { prefix, port, running: BTreeMap::new(), reaper: reaper(dir.path()), dir }
    }

    /// The address of a host, for both HTTP and QUIC.
    fn address(&self, host: u8) -> String {
        format!("{}.{host}:{}", self.prefix, self.port)
    }

    fn data_dir(&self, disk: u8) -> PathBuf {
        self.dir.path().join(format!("n{disk}"))
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    fn command(&self, disk: u8, args: &[&str]) -> Command {
        let mut command = Command::new(binary());
        command.env_clear().env("HOME", self.dir.path()).stdin(Stdio::null());
        command.args(args).arg("--data-dir").arg(self.data_dir(disk));
        command
    }

    fn faasm(&self, disk: u8, args: &[&str]) -> Output {
        self.command(disk, args).output().unwrap()
    }

    fn start(&mut self, disk: u8, host: u8, more: &[&str]) {
        let (dir, address) = (self.data_dir(disk), self.address(host));
        fs::create_dir_all(&dir).unwrap();
        let mut command = self.command(disk, &["node", "--http", &address, "--quic", &address]);
        let node = command.args(more).stderr(File::create(dir.join("node.log")).unwrap()).spawn();
        let node = node.unwrap();
        fs::write(dir.join("node.pid"), format!("{}\n", node.id())).unwrap();
        assert!(self.running.insert(disk, node).is_none(), "n{disk} is already running");
    }

    /// Starts one of the initial nodes 1 to 3, at the host with the same number.
    fn start_initial(&mut self, disk: u8) {
        let nodes = [1, 2, 3].map(|host| self.address(host)).join(",");
        self.start(disk, disk, &["--initial-nodes", &nodes, "--token", TOKEN]);
    }

    fn kill(&mut self, disks: &[u8]) {
        for disk in disks {
            let mut node = self.running.remove(disk).unwrap();
            node.kill().unwrap();
            node.wait().unwrap();
        }
    }

    fn log(&self, disk: u8) -> String {
        fs::read_to_string(self.data_dir(disk).join("node.log")).unwrap()
    }

    fn wait_for_log(&self, disk: u8, text: &str) {
        let found = || self.log(disk).contains(text).then_some(());
        wait_for(&format!("n{disk} logs `{text}`"), TIMEOUT, found);
    }

    /// Repeats a command until it succeeds, and returns its output.
    fn eventually(&self, disk: u8, args: &[&str]) -> String {
        wait_for(&format!("faasm {args:?} succeeds on n{disk}"), TIMEOUT, || {
            let output = self.faasm(disk, args);
            output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
        })
    }

    /// Waits until every running node is connected to voters at exactly these hosts.
    fn wait_for_members(&self, hosts: &[u8]) {
        let mut expected: Vec<String> = hosts.iter().map(|host| self.address(*host)).collect();
        expected.sort();
        for disk in self.running.keys() {
            wait_for(&format!("n{disk} has the members {hosts:?}"), TIMEOUT, || {
                std::thread::sleep(Duration::from_millis(250));
                let view = self.faasm(*disk, &["nodes", "--json"]).stdout;
                let nodes = serde_json::from_slice::<NodesView>(&view).ok()?.nodes;
                let mut found: Vec<String> = nodes.iter().map(|node| node.quic.clone()).collect();
                found.sort();
                let is_healthy = nodes.iter().all(|node| {
                    node.voter && node.connected && node.session.is_some() && node.http == node.quic
                });
                (is_healthy && found == expected).then_some(())
            });
        }
    }

    /// Forms a cluster, with the first node starting last, and stores a value in it.
    fn formed() -> Self {
        let mut network = Self::new();
        [3, 2, 1].into_iter().for_each(|disk| network.start_initial(disk));
        network.wait_for_members(&[1, 2, 3]);
        network.eventually(2, &["state", "put", "admin/value", &network.path("value")]);
        network
    }

    fn assert_value_is_kept(&self, disk: u8) {
        assert_eq!(self.eventually(disk, &["state", "get", "admin/value"]), "kept");
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.running.keys().for_each(|disk| eprintln!("--- n{disk}:\n{}", self.log(*disk)));
        }
        self.kill(&self.running.keys().copied().collect::<Vec<_>>());
        drop(self.reaper.stdin.take());
        let _status = self.reaper.wait();
    }
}

#[test]
fn all_nodes_move_at_once_given_the_address_of_one() {
    let mut network = Network::formed();
    network.kill(&[1, 2, 3]);
    let peer = network.address(13);
    network.start(1, 11, &["--peer", &peer]);
    network.start(2, 12, &["--peer", &peer]);
    network.start(3, 13, &[]);
    network.wait_for_members(&[11, 12, 13]);
    network.assert_value_is_kept(1);
}

#[test]
fn long_single_nodes_move_and_swap_without_a_peer_option() {
    let mut network = Network::formed();
    for (disk, host, members) in [(3, 13, [1, 2, 13]), (1, 11, [11, 2, 13])] {
        network.kill(&[disk]);
        network.start(disk, host, &[]);
        network.wait_for_members(&members);
    }
    // With n2 down, the other two have no quorum until they find each other.
    network.kill(&[1, 2, 3]);
    network.start(1, 13, &[]);
    network.start(3, 11, &[]);
    network.assert_value_is_kept(3);
    network.start(2, 2, &[]);
    network.wait_for_members(&[13, 2, 11]);
}

#[test]
fn long_a_first_node_that_lost_its_disk_waits_for_its_cluster_and_rejoins() {
    let mut network = Network::formed();
    network.kill(&[1, 2, 3]);
    fs::remove_dir_all(network.data_dir(1)).unwrap();
    network.start_initial(1);
    network.wait_for_log(1, "waiting for the cluster");
    network.start_initial(2);
    network.start_initial(3);
    network.wait_for_log(1, "joined as n4, replacing n1");
    network.wait_for_members(&[1, 2, 3]);
    network.assert_value_is_kept(1);
}

#[test]
fn clients_verify_a_node_after_it_has_moved() {
    let mut network = Network::new();
    let (options, ca) = (network.path("options.toml"), network.path("n1/certs/ca.pem"));
    fs::write(&options, "[gateway]\ntls = true\n").unwrap();
    let token = network.path("n1/admin.token");
    for host in [1, 2] {
        network.start(1, host, &["--bootstrap", "--options", &options]);
        let url = format!("https://{}", network.address(host));
        network.eventually(1, &["functions", "--cluster", &url, "--ca", &ca, "--token", &token]);
        if host == 2 {
            let second = network.faasm(1, &["node", "--listen", &format!("{}.3", network.prefix)]);
            let error = String::from_utf8_lossy(&second.stderr);
            assert!(error.contains("in use by a running node"), "{error}");
        }
        network.kill(&[1]);
    }
}
