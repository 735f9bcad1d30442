//! Stores that are missing, empty, outdated or from another node.

use faasm_testkit::commands::succeeds;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::wait_for;

use super::*;

/// Makes the directory look as releases up to 0.4 leave it.
fn remove_labels(dir: &Path) {
    for store in ["raft", "state", "blobs"] {
        fs::remove_file(dir.join(store).join("store.json")).unwrap();
    }
    fs::remove_file(dir.join("faasm-store.json")).unwrap();
}

/// Runs `check` while `part` is moved out of the data directory.
fn without(part: &Path, check: impl FnOnce()) {
    let away = tempfile::tempdir().unwrap();
    fs::rename(part, away.path().join("part")).unwrap();
    check();
    if part.exists() {
        fs::remove_dir_all(part).unwrap();
    }
    fs::rename(away.path().join("part"), part).unwrap();
}

fn copy(from: &Path, to: &Path) {
    succeeds(Command::new("cp").arg("-a").args([from, to]));
}

#[test]
fn an_only_member_does_not_start_without_one_of_its_stores() {
    let cluster = stopped_node();
    let dir = cluster.directory("n1");
    let check_all = || {
        for (name, remedy) in [
            ("raft", "faasm restore"),
            ("certs", "faasm restore"),
            ("identity.json", "faasm restore"),
            ("state", "faasm recover"),
            ("state/log", "faasm recover"),
            ("state/values", "faasm recover"),
            ("blobs", "faasm recover"),
        ] {
            let part = dir.join(name);
            let expected = [&format!("{} is missing or empty", part.display()), remedy];
            without(&part, || {
                assert_does_not_start(&dir, &expected);
                if part.extension().is_none() {
                    fs::create_dir_all(part.join("lost+found")).unwrap();
                    assert_does_not_start(&dir, &expected);
                }
            });
        }
    };
    check_all();
    remove_labels(&dir);
    check_all();
    // A service passes this option at every start.
    let bootstrap = faasm(&[], &["node", "--bootstrap"], &dir);
    without(&dir.join("node.toml"), || {
        without(&dir.join("identity.json"), || assert_fails(bootstrap, &dir, &["has run before"]));
    });
    assert_starts_with_its_data(&cluster);
}

#[test]
fn a_store_of_another_cluster_or_an_earlier_start_is_rejected() {
    let other = ElasticCluster::bootstrap();
    other.stop("n1");
    let cluster = stopped_node();
    let dir = cluster.directory("n1");
    let earlier = cluster.directory("earlier");
    copy(&dir, &earlier);
    cluster.start("n1", &[]);
    cluster.stop("n1");
    let check = |source: &Path, store: &str, expected: &str| {
        without(&dir.join(store), || {
            copy(&source.join(store), &dir);
            assert_does_not_start(&dir, &[&format!("n1/{store} {expected}")]);
        });
    };
    for store in ["raft", "state", "blobs"] {
        check(&other.directory("n1"), store, "belongs to n1 of cluster");
    }
    for store in ["raft", "state"] {
        check(&earlier, store, "is not the directory with which this node last ran");
    }
    without(&dir.join("blobs"), || {
        copy(&earlier.join("blobs"), &dir);
        check(&earlier, "state", "is not the directory with which this node last ran");
    });
    without(&dir.join("state"), || {
        copy(&earlier.join("state"), &dir);
        let report = succeeds(&mut faasm(&[], &["recover", "--dry-run"], &dir));
        assert!(report.contains("not the state with which the node last ran"), "{report}");
        assert_does_not_start(&dir, &["faasm recover"]);
    });
    remove_labels(&dir);
    remove_labels(&other.directory("n1"));
    check(&other.directory("n1"), "raft", "belongs to cluster");
    assert_starts_with_its_data(&cluster);
}

#[test]
fn a_first_start_that_was_interrupted_after_any_store_is_repeated() {
    let cluster = ElasticCluster::bootstrap();
    let dir = cluster.directory("n1");
    let mut uncreated = Vec::new();
    for part in ["state/values", "state", "blobs", "raft"] {
        cluster.stop("n1");
        remove_labels(&dir);
        // The node may not have written it yet.
        let _missing = fs::remove_file(dir.join("members.json"));
        uncreated.push(part);
        for part in &uncreated {
            fs::remove_dir_all(dir.join(part)).unwrap();
        }
        // The Raft log is ahead of the missing stores here, so the node may never become ready.
        cluster.start_until("n1", &[], |_| true);
    }
}

#[test]
fn an_only_member_continues_without_a_store_after_a_recovery() {
    let cluster = stopped_node();
    let dir = cluster.directory("n1");
    fs::remove_dir_all(dir.join("blobs")).unwrap();
    let report = succeeds(&mut faasm(&[], &["recover", "--yes"], &dir));
    assert!(report.contains("alice/echo lacks 1 blob"), "{report}");
    cluster.start("n1", &[]);
    assert_eq!(cluster.request("n1", "GET /v1/state/alice/value", b"").body, b"kept");
    cluster.request("n1", "PUT /v1/functions/alice/echo", &guest_bytes("echo"));
    cluster.stop("n1");

    fs::remove_dir_all(dir.join("state")).unwrap();
    let before = contents(&dir);
    succeeds(&mut faasm(&[], &["recover", "--dry-run"], &dir));
    assert_eq!(contents(&dir), before);
    succeeds(&mut faasm(&[], &["recover", "--yes"], &dir));
    cluster.start("n1", &[]);
    create_value(&cluster);
    cluster.stop("n1");
    assert_starts_with_its_data(&cluster);
}

#[test]
fn members_with_peers_do_not_start_with_a_part_of_their_stores() {
    let cluster = Processes::up(3);
    assert_eq!(cluster.request(1, "PUT /v1/state/alice/value", b"kept").status, 201);
    cluster.run_ok(&["cluster", "down"]);
    let dir = cluster.dir().join("n2");
    let config = cluster.dir().join("cluster.toml");
    let node = || faasm(&[], &["node", "--id", "2", "--config", config.to_str().unwrap()], &dir);
    for (part, remedy) in [("raft", "--replace n2"), ("state/log", "the node rebuilds it")] {
        without(&dir.join(part), || assert_fails(node(), &dir, &[part, remedy]));
    }
    without(&dir.join("state"), || {
        copy(&cluster.dir().join("n3/state"), &dir);
        assert_fails(node(), &dir, &["n2/state belongs to n3 of cluster"]);
    });
    for part in ["n2", "n2/certs"] {
        let up = cluster.command(&["cluster", "up"]);
        let expected = format!("{part} is missing");
        without(&cluster.dir().join(part), || assert_fails(up, cluster.dir(), &[&expected]));
    }
    cluster.restart();
    assert_eq!(cluster.request(2, "GET /v1/state/alice/value", b"").body, b"kept");
}

#[test]
fn the_status_of_a_standalone_node_shows_the_lost_replicas_of_another() {
    let cluster = stopped_node();
    cluster.start("n1", &[]);
    for node in ["n2", "n3"] {
        cluster.join(node, "n1", &cluster.run_ok("n1", &["nodes", "token"]), &[]);
    }
    cluster.run_ok("n1", &["upgrade", "wait"]);
    for node in ["n1", "n2", "n3"] {
        cluster.kill(node);
    }
    for node in ["n1", "n2"] {
        fs::remove_dir_all(cluster.directory(node).join("state")).unwrap();
        cluster.start_until(node, &[], |_| true);
    }
    let status = wait_for("all lost replicas are listed", WAIT_TIMEOUT, || {
        let status = faasm(&[], &["cluster", "status"], &cluster.directory("n1")).output().unwrap();
        let text = [status.stdout, status.stderr].concat();
        let text = String::from_utf8_lossy(&text).into_owned();
        text.contains("--shards 0-127 ").then_some(text)
    });
    assert!(status.contains("n2 has 128 lost replicas"), "{status}");
    assert!(status.contains("n3 does not respond"), "{status}");
}
