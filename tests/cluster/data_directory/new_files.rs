//! Commands that create keys never replace those of the operator.

use faasm_testkit::commands::succeeds;

use super::*;

fn with_file(name: &str) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, "the operator's secret").unwrap();
    dir
}

#[test]
fn a_new_node_replaces_no_file_of_the_operator() {
    let cluster = ElasticCluster::bootstrap();
    let base = cluster.base("n1");
    let token = cluster.run_ok("n1", &["nodes", "token"]);
    let bootstrap = [&["node", "--bootstrap"][..], &FREE_PORTS].concat();
    let join = [&["node", "--join", &base, "--token", &token][..], &FREE_PORTS].concat();
    let certs = ["certs/ca.pem", "certs/ca-key.pem", "certs/node.pem", "certs/node-key.pem"];
    for name in certs.into_iter().chain(["admin.token", "cluster.toml"]) {
        let dir = with_file(name);
        let expected = format!("{name} already exists");
        assert_fails(faasm(&[], &bootstrap, dir.path()), dir.path(), &[&expected]);
    }
    for name in certs {
        let dir = with_file(name);
        let error = faasm(&[], &join, dir.path()).output().unwrap().stderr;
        let error = String::from_utf8_lossy(&error);
        assert!(error.contains(&format!("{name} already exists")), "{error}");
        assert_eq!(fs::read(dir.path().join(name)).unwrap(), b"the operator's secret");
    }
    assert_eq!(cluster.nodes("n1").len(), 1, "a node that cannot start has joined");
    let dir = with_file("spill/notes");
    assert_fails(faasm(&[], &bootstrap, dir.path()), dir.path(), &["spill has files"]);
}

#[test]
fn an_interrupted_bootstrap_is_repeated_beside_other_keys() {
    let cluster = ElasticCluster::bootstrap();
    cluster.stop("n1");
    let dir = cluster.directory("second");
    let key = dir.join("certs/gateway-key.pem");
    // This makes the last step of the setup fail.
    let obstacle = dir.join("node.part");
    fs::create_dir_all(&obstacle).unwrap();
    fs::create_dir(dir.join("certs")).unwrap();
    fs::write(&key, "the operator's secret").unwrap();
    let bootstrap = [&["--bootstrap"][..], &FREE_PORTS].concat();
    let (status, log) = cluster.run_until_exit("second", &bootstrap);
    assert!(!status.success() && dir.join("certs/node-key.pem").exists(), "{log}");
    fs::remove_dir(&obstacle).unwrap();
    cluster.start("second", &bootstrap);
    assert_eq!(fs::read(&key).unwrap(), b"the operator's secret");
    assert!(!dir.join("unfinished-setup").exists());
}

#[test]
fn a_new_local_cluster_replaces_no_file_of_the_operator() {
    for name in ["ca/ca.pem", "ca/ca-key.pem", "admin.token"] {
        let dir = with_file(name);
        fs::write(dir.path().join("lock"), "").unwrap();
        // If the cluster were created, its node could not bind this address and would exit.
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = taken.local_addr().unwrap();
        let config = tempfile::NamedTempFile::new().unwrap();
        let node = format!("id = 1\nquic = \"{address}\"\nhttp = \"{address}\"");
        fs::write(&config, format!("name = \"new\"\n[[nodes]]\n{node}\n")).unwrap();
        let up = ["cluster", "up", "--config", config.path().to_str().unwrap()];
        let expected = format!("{name} already exists");
        assert_fails(faasm(&[], &up, dir.path()), dir.path(), &[&expected]);
    }
}

#[test]
fn certificate_commands_replace_only_unused_certificates_of_their_own() {
    let cert = |args: &[&str], dir: &Path| {
        let mut command = Command::new(binary());
        command.arg("cert").args(args).arg(dir);
        command
    };
    for name in ["ca.pem", "admin.token"] {
        let dir = with_file(name);
        assert_fails(cert(&["init", "--dir"], dir.path()), dir.path(), &[name, "already exists"]);
    }
    let ca = tempfile::tempdir().unwrap();
    succeeds(&mut cert(&["init", "--dir"], ca.path()));
    let ca = ca.path().to_str().unwrap();
    let issue = ["issue", "--dir", ca, "--node", "1", "--ip", "127.0.0.1", "--out"];
    for name in ["ca.pem", "node.pem", "node-key.pem"] {
        let dir = with_file(name);
        assert_fails(cert(&issue, dir.path()), dir.path(), &[name, "already exists"]);
    }
    let node = tempfile::tempdir().unwrap();
    let certs = node.path().join("certs");
    succeeds(&mut cert(&issue, &certs));
    succeeds(&mut cert(&issue, &certs));
    fs::write(node.path().join("identity.json"), "{}").unwrap();
    assert_fails(cert(&issue, &certs), node.path(), &["--keep-key"]);
    let mut from_within = cert(&issue, Path::new("."));
    from_within.current_dir(&certs);
    assert_fails(from_within, node.path(), &["--keep-key"]);
}
