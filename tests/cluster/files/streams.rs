//! The memory use of large transfers, and what clients see when one is interrupted.

use faasm_testkit::processes::Processes;

use super::shell;

#[test]
fn large_transfers_take_bounded_memory() {
    let (cluster, dir) = (Processes::up(1), tempfile::tempdir().unwrap());
    let url = format!("{}/v1", cluster.base(1));
    let heap = || cluster.kib(1, "status", "RssAnon:") >> 10;
    shell(dir.path(), "head -c 300M /dev/urandom > big");
    for (name, upload, downloads) in [
        ("file", "files/alice/d/f?parents", &["files/alice/d/f", "files/alice/d?pack"][..]),
        ("value", "state/alice/k", &["state/alice/k"][..]),
    ] {
        let start = heap();
        shell(dir.path(), &format!("curl -fsS -T big '{url}/{upload}'"));
        let uploaded = heap();
        for path in downloads {
            let unpack = if path.ends_with("pack") { "tar -xO" } else { "cat" };
            shell(dir.path(), &format!("curl -fsS '{url}/{path}' | {unpack} | cmp - big"));
        }
        let end = heap();
        let figures = format!("{name}: {start}, {uploaded} and {end} MiB");
        println!("{figures}");
        assert!(uploaded < start + 200 && end < uploaded + 100, "{figures}");
    }
}

#[test]
fn large_interrupted_download_fails_in_curl_and_in_the_cli() {
    let (cluster, dir) = (Processes::up(1), tempfile::tempdir().unwrap());
    let url = format!("{}/v1/files/alice", cluster.base(1));
    // Far more than a client can download before the node is killed, and it takes no space.
    let upload = format!("truncate -s 4G f; tar -cS f | curl -fsS -T - '{url}/d?unpack&parents'");
    shell(dir.path(), &upload);
    let has_begun = |name: &str| {
        let files = dir.path().join(name).read_dir().into_iter().flatten().flatten();
        files.flat_map(|file| file.metadata()).any(|file| file.len() > 0)
    };
    let target = dir.path().join("cli");
    std::thread::scope(|scope| {
        let clients = [("pack", "d?pack"), ("get", "d/f")].map(|(name, path)| {
            let curl = format!(
                "mkdir {name}; curl -fs --limit-rate 20M -o {name}/f '{url}/{path}' || echo failed"
            );
            let dir = dir.path();
            scope.spawn(move || shell(dir, &curl))
        });
        let cli = scope.spawn(|| {
            cluster.try_run(1, &["files", "get", "-r", "alice/d", target.to_str().unwrap()])
        });
        let limit = std::time::Duration::from_secs(60);
        let all_begun = || ["pack", "get", "cli"].into_iter().all(has_begun).then_some(());
        faasm_testkit::wait::wait_for("the downloads", limit, all_begun);
        cluster.kill(1);
        clients.into_iter().for_each(|curl| assert_eq!(curl.join().unwrap(), "failed\n"));
        assert!(cli.join().unwrap().unwrap_err().1.contains("download interrupted"));
    });
    assert!(!has_begun("cli"), "no partial file should remain");
}
