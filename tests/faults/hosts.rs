//! Clusters on several hosts: network namespaces, `scripts/up --hosts` over ssh, and the
//! provisioning of virtual machines. A test is skipped if this machine lacks its tools or
//! permissions.

mod cuts;
mod ssh;
mod vagrant_box;

use std::fs;
use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use faasm_harness::skip;
use faasm_testkit::guests::guest;
use faasm_testkit::netns::{self, Hosts, Request};
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

use ssh::Ssh;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn has(program: &str) -> bool {
    let found = Command::new("sh").args(["-c", "command -v \"$0\"", program]).output();
    found.is_ok_and(|output| output.status.success())
}

/// Whether the test can run. Otherwise reports a skip.
fn possible(why_not: Option<String>) -> bool {
    if let Some(why) = &why_not {
        skip(why);
    }
    why_not.is_none()
}

fn text(output: &Output) -> String {
    [&output.stdout[..], &output.stderr[..]].map(String::from_utf8_lossy).concat()
}

/// Whether a packet from one host reaches another.
fn reaches(hosts: &Hosts, from: usize, to: usize) -> bool {
    let address = format!("10.77.0.{to}:9999");
    let receiver = hosts.on(to, || UdpSocket::bind(&address).expect("a free port"));
    receiver.set_read_timeout(Some(Duration::from_millis(200))).expect("a time");
    let sender = hosts.on(from, || UdpSocket::bind("0.0.0.0:0").expect("a socket"));
    sender.send_to(b"hello", &address).expect("the request should be sent");
    receiver.recv(&mut [0; 8]).is_ok()
}

#[test]
fn cuts_stop_packets_in_their_direction_only_and_healing_undoes_them() {
    if !possible(netns::missing()) {
        return;
    }
    let hosts = Hosts::bare(3);
    let all = [(1, 2), (2, 1), (1, 3), (3, 1), (2, 3), (3, 2)];
    // The kernel takes up to a second to bring a link up.
    let opens = |wanted: &[(usize, usize)]| {
        wait_for(&format!("packets pass only {wanted:?}"), WAIT_TIMEOUT, || {
            all.into_iter()
                .all(|(a, b)| reaches(&hosts, a, b) == wanted.contains(&(a, b)))
                .then_some(())
        });
    };
    opens(&all);
    hosts.must(&["cut", "1", "2", "--one-way"]);
    opens(&all[1..]);
    hosts.must(&["cut", "2", "3"]);
    opens(&all[1..4]);
    assert!(hosts.must(&["status"]).contains("to 2"));
    hosts.must(&["heal", "2", "1"]);
    opens(&all[..4]);
    hosts.must(&["cut", "3"]);
    opens(&all[..2]);
    hosts.must(&["heal"]);
    opens(&all);
    for wrong in [&["cut", "1", "4"][..], &["cut", "1", "1"], &["kill", "1"], &["up", "2"]] {
        let output = hosts.run(wrong);
        assert!(!output.status.success() && !output.stderr.is_empty(), "{wrong:?}");
    }
}

#[test]
fn nodes_are_killed_paused_and_healed_and_down_leaves_nothing() {
    if !possible(netns::missing()) {
        return;
    }
    let hosts = Hosts::up(2);
    let status = || -> Vec<String> {
        let lines = hosts.must(&["status"]);
        let word = |line: &str| line.split_whitespace().nth(2).map(str::to_owned);
        lines.lines().skip(1).filter_map(word).collect()
    };
    assert_eq!(status(), ["running", "running"]);
    let killed = hosts.pid(1);
    hosts.must(&["kill", "1"]);
    hosts.must(&["pause", "2"]);
    assert_eq!(status(), ["dead", "paused"]);
    assert!(!hosts.run(&["pause", "1"]).status.success());
    hosts.must(&["heal"]);
    assert_eq!(status(), ["running", "running"]);
    assert_ne!(hosts.pid(1), killed);
    let data = hosts.dir().to_str().expect("UTF-8").to_owned();
    let faasm = |host: &str, args: &[&str]| {
        let faasm = ["exec", host, env!("CARGO_BIN_EXE_faasm"), "--data-dir", &data];
        hosts.must(&[&faasm[..], args].concat())
    };
    let nodes = faasm("2", &["nodes"]);
    assert!(nodes.contains("10.77.0.1:7101") && nodes.contains("10.77.0.2:7001"), "{nodes}");
    // The call enters through one node and runs on the other.
    let echo = guest("echo");
    faasm("1", &["upload", "alice/echo", echo.to_str().expect("UTF-8")]);
    let call = ["invoke", "alice/echo", "--node", "2", "--input", "over TLS"];
    assert_eq!(faasm("0", &call), "over TLS");
    let line = "POST /v1/functions/alice/echo/invoke?node=n1";
    let response = hosts.request(2, line, Request { body: b"too", ..Request::default() });
    assert_eq!(response.expect("n2 responds").text(), "too");
    let (dir, pids) = (hosts.dir().to_owned(), [hosts.pid(1), hosts.pid(2)]);
    hosts.must(&["down"]);
    assert!(!dir.exists());
    assert!(pids.iter().all(|pid| !Path::new(&format!("/proc/{pid}/exe")).exists()));
    let left = Command::new("ip").args(["netns", "list"]).output().expect("ip should start");
    let ours = format!("t{}-", std::process::id());
    let left = text(&left);
    // Other tests in this process may have namespaces too.
    let of_this =
        left.lines().filter(|line| line.starts_with(&ours) && line.contains(hosts.prefix()));
    assert_eq!(of_this.count(), 0, "{left}");
}

/// The usage instructions at the end of a script's output.
fn how_to_use(shown: &str) -> (String, String) {
    let (_, how) = shown.split_once("To use it from ").unwrap_or_else(|| panic!("{shown}"));
    let mut commands = how.lines().filter_map(|line| line.strip_prefix("  "));
    let by_directory = commands.next().expect("a command").to_owned();
    (by_directory, commands.collect::<Vec<_>>().join("\n"))
}

#[test]
fn the_machine_itself_uses_a_cluster_of_namespaces_as_the_script_says() {
    if !possible(netns::missing()) {
        return;
    }
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (cluster, prefix) = (dir.path().join("cluster"), format!("m{}-", std::process::id()));
    // A new network namespace stands in for the machine's. The printed commands are run verbatim.
    let script = r#"
        ip link set lo up
        down() { "$NETNS" --dir "$DIR" --prefix "$PREFIX" down; }
        trap down EXIT
        shown=$("$NETNS" --dir "$DIR" --prefix "$PREFIX" up 2 --binary "$BINARY") || exit
        echo "$shown"
        echo "$shown" | sed -n '/To use it/,$s/^  //p' >"$DIR/how"
        . "$DIR/how" || exit
        # Another cluster's hosts would have the same addresses.
        "$NETNS" --dir "$DIR-2" --prefix "$PREFIX"2 up 1 --bare
        "$NETNS" --dir "$DIR-2" --prefix "$PREFIX"2 down
        down && trap - EXIT
        ip -o link"#;
    let mut unshare = Command::new("unshare");
    unshare.args(["--net", "bash", "-c", script]);
    unshare.env("NETNS", root().join("scripts/netns")).env("BINARY", env!("CARGO_BIN_EXE_faasm"));
    unshare.env("DIR", &cluster).env("PREFIX", &prefix);
    for name in ["FAASM_CLUSTER", "FAASM_TOKEN", "FAASM_CA", "FAASM_DATA_DIR"] {
        unshare.env_remove(name);
    }
    let output = unshare.output().expect("unshare should start");
    let shown = text(&output);
    assert!(output.status.success(), "{shown}");
    let (by_directory, by_address) = how_to_use(&shown);
    assert!(by_directory.contains("--data-dir") && by_address.contains("FAASM_CA="), "{shown}");
    // Once for each of the two ways.
    assert_eq!(shown.matches("10.77.0.2:7101").count(), 2, "{shown}");
    assert_eq!(shown.matches("already has a route to 10.77.0.0/24").count(), 1, "{shown}");
    assert!(shown.contains("link/loopback") && !shown.contains("link/ether"), "{shown}");
}

#[test]
fn nodes_join_over_tls_from_host_to_host_and_the_advice_for_a_lost_disk_works_as_printed() {
    if !possible(netns::missing()) {
        return;
    }
    let hosts = Hosts::bare(3);
    let home = |name: &str| hosts.dir().join(name).to_str().expect("UTF-8").to_owned();
    let start = |host: usize, args: &[&str]| {
        let log = fs::File::options().create(true).append(true).open(home("node.log"));
        let host = host.to_string();
        let words = [&["exec", &host, env!("CARGO_BIN_EXE_faasm")], args].concat();
        hosts.command(&words).stderr(log.expect("a log")).spawn().expect("startup should succeed")
    };
    let at_first = |args: &[&str]| {
        let words = ["exec", "1", env!("CARGO_BIN_EXE_faasm"), "--data-dir", &home("d1")];
        let output = hosts.run(&[&words[..], args].concat());
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let until_up = |nodes: &[&str]| {
        wait_for(&format!("{nodes:?} are up"), WAIT_TIMEOUT, || {
            let shown = at_first(&["nodes"])?;
            let up = |node: &&str| shown.contains(&format!("{node}    i1"));
            nodes.iter().all(up).then_some(())
        });
    };
    let bootstrap = ["node", "--bootstrap", "--listen", "10.77.0.1", "--data-dir", &home("d1")];
    let mut running = vec![start(1, &bootstrap)];
    let token =
        || wait_for("a join token", WAIT_TIMEOUT, || at_first(&["nodes", "token", "--uses", "2"]));
    let first = token();
    let joins = ["node", "--join", "10.77.0.1:7001", "--token", &first, "--listen"];
    running.push(start(2, &[&joins[..], &["10.77.0.2", "--data-dir", &home("d2")]].concat()));
    until_up(&["n1", "n2"]);
    let mut third = start(3, &[&joins[..], &["10.77.0.3", "--data-dir", &home("d3")]].concat());
    until_up(&["n1", "n2", "n3"]);

    third.kill().and_then(|()| third.wait()).expect("the command should have run");
    for name in ["raft", "identity.json"] {
        let path = hosts.dir().join("d3").join(name);
        let _gone = fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path));
        assert!(!path.exists(), "{name}");
    }
    let rejected =
        start(3, &["node", "--data-dir", &home("d3")]).wait().expect("the process should exit");
    assert!(!rejected.success());
    let log = fs::read_to_string(home("node.log")).expect("the log");
    let (_, advice) = log.rsplit_once("`faasm node --join").unwrap_or_else(|| panic!("{log}"));
    let advice = advice.split('`').next().expect("a command").trim();
    let (again, empty) = (token(), home("d4"));
    let words = ["node", "--join"].into_iter().chain(advice.split(' ').map(|word| match word {
        "ADDR" => "10.77.0.1:7001",
        "TOKEN" => &again,
        "IP" => "10.77.0.3",
        "DIR" => &empty,
        word => word,
    }));
    running.push(start(3, &words.collect::<Vec<_>>()));
    until_up(&["n1", "n2", "n4"]);
    assert!(!at_first(&["nodes"]).expect("the nodes are running").contains("n3"));
    for mut node in running {
        node.kill().and_then(|()| node.wait()).expect("the command should have run");
    }
}

#[test]
fn a_cluster_is_installed_started_kept_and_stopped_over_ssh() {
    if !possible(ssh::missing()) {
        return;
    }
    let hosts = Hosts::bare(3);
    let ssh = Ssh::on(&hosts);
    let shown = ssh.up();
    for host in 1..=3 {
        assert!(shown.contains(&format!("10.77.0.{host}:7101")), "{shown}");
    }
    // The printed commands are run verbatim, on the host that printed them.
    let (by_directory, by_address) = how_to_use(&shown);
    for how in [by_directory, by_address] {
        let nodes = hosts.must(&["exec", "0", "env", "-i", "PATH=/usr/bin:/bin", "sh", "-c", &how]);
        assert!(nodes.contains("10.77.0.3:7001"), "{how}: {nodes}");
    }
    let pids = [1, 2, 3].map(|host| ssh.pid(host));

    // A second run leaves running nodes alone, and restarts dead ones.
    let died = pids[1].parse().ok().and_then(rustix::process::Pid::from_raw).expect("a process");
    rustix::process::kill_process(died, rustix::process::Signal::KILL)
        .expect("the process should be running");
    wait_for("the node has exited", WAIT_TIMEOUT, || {
        (!Path::new(&format!("/proc/{}/exe", pids[1])).exists()).then_some(())
    });
    let again = ssh.up();
    assert_eq!(again.matches("the node is already running").count(), 2, "{again}");
    assert_eq!((ssh.pid(1), ssh.pid(3)), (pids[0].clone(), pids[2].clone()));
    assert_ne!(ssh.pid(2), pids[1]);

    // The hosts of an existing cluster cannot change.
    let lines = fs::read_to_string(&ssh.file).expect("the hosts");
    fs::write(&ssh.file, lines.replace("10.77.0.3 2222 -", "10.77.0.3 2222 10.77.0.9"))
        .expect("written");
    let other = ssh.script("up", &["--binary", env!("CARGO_BIN_EXE_faasm")]);
    assert!(!other.status.success());
    assert!(text(&other).contains("10.77.0.9"), "{}", text(&other));
    fs::write(&ssh.file, &lines).expect("written");

    let pids = [1, 2, 3].map(|host| ssh.pid(host));
    for _ in 0..2 {
        let down = ssh.script("down", &[]);
        assert!(down.status.success(), "{}", text(&down));
    }
    assert!(pids.iter().all(|pid| !Path::new(&format!("/proc/{pid}/exe")).exists()));
    // The data was kept, so the same cluster resumes.
    assert!(ssh.up().contains("i2"));
}

#[test]
fn worker_hosts_join_over_ssh_and_stop_with_the_cluster() {
    if !possible(ssh::missing()) {
        return;
    }
    let hosts = Hosts::bare(2);
    let ssh = Ssh::on(&hosts);
    let lines = fs::read_to_string(&ssh.file).expect("the hosts");
    let (storage, worker) = lines.trim_end().rsplit_once('\n').expect("two hosts");
    let workers = ssh.file.with_extension("workers");
    fs::write(&ssh.file, storage).and_then(|()| fs::write(&workers, worker)).expect("written");
    let binary = env!("CARGO_BIN_EXE_faasm");
    let up = ssh.script("up", &["--binary", binary, "--worker-hosts", workers.to_str().unwrap()]);
    let shown = text(&up);
    let is_worker = |line: &str| line.contains(" worker ") && line.contains("10.77.0.2:7101");
    assert!(up.status.success() && shown.lines().any(is_worker), "{shown}");

    let pid = ssh.pid(2);
    assert!(ssh.script("down", &[]).status.success());
    assert!(!Path::new(&format!("/proc/{pid}/exe")).exists());
    assert!(ssh.up().lines().any(is_worker), "a later run should keep the list");
}

#[test]
fn an_invalid_hosts_file_is_reported_with_the_location() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("hosts");
    for (lines, wanted) in [
        ("", "lists no hosts"),
        ("# only this\n", "lists no hosts"),
        ("10.0.0.1\n-oProxyCommand=x\n", "line 2: invalid destination"),
        ("a;b\n", "line 1: invalid destination"),
        ("10.0.0.1 22x\n", "line 1: invalid port"),
        ("10.0.0.1 22 10.0.0.x\n", "line 1: invalid address"),
        ("10.0.0.1 22 - relative\n", "line 1: invalid absolute path"),
        ("10.0.0.1 22 - /a/$(id)\n", "line 1: invalid absolute path"),
        ("10.0.0.1 22 - /a b\n", "line 1: more than four fields"),
        ("no-such-host.invalid\n", "line 1: cannot resolve no-such-host.invalid"),
    ] {
        fs::write(&file, lines).expect("written");
        for script in ["up", "down"] {
            let mut command = Command::new(root().join("scripts").join(script));
            let output = command.arg("--hosts").arg(&file).output().expect("bash should start");
            assert!(!output.status.success(), "{lines:?}");
            assert!(text(&output).contains(wanted), "{lines:?}: {}", text(&output));
        }
    }
}

fn namespaces_of_files_missing() -> Option<String> {
    let try_it = "mount -t tmpfs none /mnt && mkdir /mnt/u /mnt/w && \
                  mount -t overlay o -o lowerdir=/etc,upperdir=/mnt/u,workdir=/mnt/w /etc";
    let unshare = ["--mount", "--net", "--propagation", "private", "sh", "-c", try_it];
    let output = Command::new("unshare").args(unshare).output();
    match output {
        Ok(output) if output.status.success() => None,
        Ok(output) => {
            Some(format!("cannot create private system directories: {}", text(&output).trim()))
        }
        Err(error) => Some(format!("no unshare: {error}")),
    }
}

#[test]
fn a_machine_is_provisioned_from_its_directory_once_and_its_node_runs_as_its_user() {
    if !possible(namespaces_of_files_missing()) {
        return;
    }
    let work = tempfile::tempdir().expect("a temporary directory");
    let dir = work.path().join("cluster");
    // The node's system user needs access to the contents.
    fs::set_permissions(work.path(), PermissionsExt::from_mode(0o755))
        .expect("the test should own the file");
    for _ in 0..2 {
        let prepared = Command::new(root().join("scripts/hosts.d/vagrant"))
            .args(["prepare", "1"])
            .arg(&dir)
            .env("FAASM_BINARY", env!("CARGO_BIN_EXE_faasm"))
            .output()
            .expect("bash should start");
        assert!(prepared.status.success(), "{}", text(&prepared));
    }
    let output = Command::new(root().join("tests/faults/hosts/provision.sh"))
        .arg(work.path())
        .arg(dir.join("machines/n1"))
        .arg("192.168.56.11")
        .arg(root().join("scripts/hosts.d/vagrant"))
        .output()
        .expect("bash should start");
    let shown = text(&output);
    assert!(output.status.success(), "{shown}");
    for wanted in [
        "faasm 700 /var/lib/faasm\n",
        "faasm 600 /var/lib/faasm/certs/node-key.pem",
        "root 755 /usr/local/bin/faasm",
        // Connects as the virtual machine's host does: over TLS, with the admin's token.
        "192.168.56.11:7001  192.168.56.11:7101",
        "--data-dir",
        "FAASM_CLUSTER=https://192.168.56.11:7001",
    ] {
        assert!(shown.contains(wanted), "{wanted}: {shown}");
    }
    let settings = fs::read_to_string(work.path().join("sys/vm/max_map_count"));
    assert_eq!(settings.expect("the stand-in exists"), "1048576\n");
    let requested = fs::read_to_string(work.path().join("systemctl"))
        .expect("the stub should have been called");
    let (first, again) = requested.split_once("then again").expect("both");
    assert!(first.contains("restart") && !again.contains("restart"), "{requested}");
}

#[test]
fn the_unit_is_sound_and_exposes_little() {
    if !possible((!has("systemd-analyze")).then(|| "there is no systemd-analyze".to_owned())) {
        return;
    }
    let unit = fs::read_to_string(root().join("cluster/node.service")).expect("the unit");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("faasm.service");
    let here = unit.replace("/usr/local/bin/faasm", env!("CARGO_BIN_EXE_faasm"));
    fs::write(&file, here).expect("written");
    let analyze = |args: &[&str]| {
        Command::new("systemd-analyze")
            .args(args)
            .arg(&file)
            .output()
            .expect("startup should succeed")
    };
    let verified = analyze(&["verify", "--man=no"]);
    assert!(verified.status.success() && verified.stderr.is_empty(), "{}", text(&verified));
    let exposed = analyze(&["security", "--offline=true", "--threshold=25", "--no-pager"]);
    assert!(exposed.status.success(), "{}", text(&exposed));
}

#[test]
fn the_vagrantfile_is_valid_for_three_machines_and_more() {
    if !possible((!has("vagrant")).then(|| "there is no vagrant".to_owned())) {
        return;
    }
    let home = tempfile::tempdir().expect("a temporary directory");
    for nodes in ["3", "5"] {
        let output = Command::new("vagrant")
            // Without -p it looks for a provider that works here.
            .args(["validate", "-p"])
            .current_dir(root())
            .env("FAASM_NODES", nodes)
            .env("VAGRANT_HOME", home.path())
            .env("VAGRANT_DOTFILE_PATH", home.path().join("machines"))
            .env("VAGRANT_CHECKPOINT_DISABLE", "1")
            .output()
            .expect("vagrant should start");
        assert!(output.status.success(), "{}", text(&output));
    }
}
