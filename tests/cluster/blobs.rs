//! The blob store of real nodes: in a bucket of an S3 service, and on a disk that is full.

mod migration;
mod redundancy;

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use faasm_harness::{cache_directory, isolated, skip};
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

/// An S3 server on loopback. Dropping this stops it.
pub struct Server {
    process: Child,
    pub endpoint: String,
}

impl Server {
    /// Starts the server on a free port, or reports a skip if it is not installed.
    pub fn start() -> Option<Self> {
        let places = [cache_directory().join("s3-server/bin/moto_server"), "moto_server".into()];
        let works = |path: &PathBuf| {
            let help = Command::new(path).arg("--help").output();
            help.is_ok_and(|output| output.status.success())
        };
        let Some(program) = places.into_iter().find(works) else {
            skip("the S3 server is not installed; run `./scripts/setup --ci`");
            return None;
        };
        let mut process = Command::new(program)
            .args(["-H", "127.0.0.1", "-p", "0"])
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .expect("startup should succeed");
        let stderr = BufReader::new(process.stderr.take().expect("a pipe"));
        let (tell, reported) = std::sync::mpsc::channel();
        // Drains the pipe, so that the server never blocks on it.
        std::thread::spawn(move || {
            for line in stderr.lines().map_while(Result::ok) {
                if let Some((_, url)) = line.split_once("Running on ") {
                    let _ = tell.send(url.trim().to_owned());
                }
            }
        });
        let endpoint =
            reported.recv_timeout(WAIT_TIMEOUT).expect("the server should print its address");
        Some(Self { process, endpoint })
    }

    pub fn make_bucket(&self, name: &str) {
        let agent: ureq::Agent = ureq::Agent::config_builder().proxy(None).build().new_agent();
        let made = agent.put(format!("{}/{name}", self.endpoint)).send_empty();
        assert_eq!(made.expect("the bucket should be created").status(), 200);
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn nodes_that_keep_blobs_in_a_bucket_survive_its_outage() {
    if isolated(&[], "export AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=secret").is_none() {
        return;
    }
    let Some(server) = Server::start() else { return };
    server.make_bucket("blobs");
    let endpoint = &server.endpoint;
    let s3_options = |bucket: &str| {
        format!("[blobs.s3]\nbucket = \"{bucket}\"\nendpoint = \"{endpoint}\"\nallow_http = true\n")
    };
    assert_rejected(&s3_options("elsewhere"), true, "the bucket does not exist");
    assert_rejected(&s3_options("blobs"), false, "AWS_ACCESS_KEY_ID is not set");

    let cluster = Processes::with_options(3, &s3_options("blobs"));
    cluster.must_upload(1, "echo", "");
    for node in 1..=3 {
        let response = cluster.invoke(node, "echo", &format!("node={node}"), b"from the bucket");
        assert_eq!((response.status, &*response.text()), (200, "from the bucket"));
    }
    for node in 2..=3 {
        let fetched = cluster.metric(node, "faasm_blob_reads_total", "from=\"bucket\"");
        assert!(fetched.is_some_and(|count| count >= 1.0), "n{node}: {fetched:?}");
    }
    // Blobs in the bucket survive the loss of every node's disk.
    for node in 1..=3 {
        cluster.kill(node);
        for directory in ["blobs", "compiled"] {
            fs::remove_dir_all(cluster.dir().join(format!("n{node}/{directory}")))
                .expect("removed");
        }
    }
    cluster.restart();
    for node in 1..=3 {
        let response = cluster.invoke(node, "echo", &format!("node={node}"), b"again");
        assert_eq!((response.status, &*response.text()), (200, "again"));
    }

    drop(server);
    for node in 1..=3 {
        let response = cluster.invoke(node, "echo", &format!("node={node}"), b"cached");
        assert_eq!((response.status, &*response.text()), (200, "cached"));
    }
    let started = Instant::now();
    let rejected = cluster.upload(2, "args", "");
    assert_eq!((rejected.status, &*rejected.code()), (503, "FAASM_EUNAVAILABLE"), "{rejected:?}");
    assert!(rejected.text().contains("bucket `blobs` at http://127.0.0.1:"), "{}", rejected.text());
    assert!(started.elapsed() < Duration::from_secs(20), "{:?}", started.elapsed());
}

/// Asserts that a node with these options fails to start with this message.
fn assert_rejected(options: &str, keys: bool, why: &str) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("options.toml");
    fs::write(&file, options).expect("written");
    let mut up = Command::new(env!("CARGO_BIN_EXE_faasm"));
    up.args(["cluster", "up", "--nodes", "1", "--options"]).arg(&file);
    up.env("FAASM_DATA_DIR", dir.path().join("data")).env_remove("FAASM_CLUSTER");
    if !keys {
        up.env_remove("AWS_ACCESS_KEY_ID");
    }
    let output = up.output().expect("faasm should start");
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    let log = fs::read_to_string(dir.path().join("data/n1/node.log")).unwrap_or_default();
    assert!(!output.status.success(), "{text}");
    assert!(text.contains(why) || log.contains(why), "{text}\n{log}");
}

const MIB: u64 = 1 << 20;

/// A module with `len` bytes of padding.
fn padded(wasm: &[u8], seed: u8, len: usize) -> Vec<u8> {
    let mut size = len + 1;
    let mut padded = wasm.to_vec();
    // A custom section: its id, its length in LEB128, and no name.
    padded.push(0);
    while size > 0x7f {
        padded.push((size & 0x7f) as u8 | 0x80);
        size >>= 7;
    }
    padded.push(size as u8);
    padded.push(0);
    padded.resize(padded.len() + len, seed);
    padded
}

#[test]
fn a_cluster_with_a_full_disk_rejects_uploads_and_keeps_serving() {
    let setup = r#"mount -t tmpfs -o size=160m none "$DIR" && export TMPDIR="$DIR""#;
    if isolated(&["--map-root-user", "--mount"], setup).is_none() {
        return;
    }
    let reserve = 48 * MIB;
    let cluster = Processes::with_options(3, &format!("[files]\nreserve_bytes = {reserve}\n"));
    cluster.must_upload(1, "echo", "");
    let wasm = guest_bytes("echo");
    let upload = |seed: u8| {
        let node = usize::from(seed) % 3 + 1;
        let line = format!("PUT /v1/functions/alice/big{seed}");
        cluster.request(node, &line, &padded(&wasm, seed, 8 << 20))
    };
    let mut stored = 0;
    let rejected = loop {
        let response = upload(stored);
        if response.status != 200 {
            break response;
        }
        stored += 1;
        assert!(stored < 20, "the disk never filled up");
    };
    assert!(stored >= 1, "{rejected:?}");
    assert_eq!((rejected.status, &*rejected.code()), (507, "FAASM_EFULL"), "{}", rejected.text());
    assert!(rejected.text().contains("blobs.reserve_bytes"), "{}", rejected.text());
    let disk = rustix::fs::statvfs(cluster.dir()).expect("the disk");
    assert!(disk.f_bavail * disk.f_frsize > reserve / 2, "the reserve was used up");

    // Calls of old and new functions and writes to the Raft log still succeed.
    for node in 1..=3 {
        let pinned = format!("node={node}");
        assert_eq!(cluster.invoke(node, "echo", &pinned, b"on").text(), "on");
        for seed in 0..stored {
            let response = cluster.invoke(node, &format!("big{seed}"), &pinned, b"big");
            assert_eq!(response.text(), "big");
        }
        assert_eq!(cluster.ready(node).map(|(status, _)| status), Some(200));
    }
    let deleted = cluster.request(2, "DELETE /v1/functions/alice/big0", b"");
    assert_eq!(deleted.status, 200, "{}", deleted.text());
    let mut left = Vec::new();
    for node in 1..=3 {
        for sub in fs::read_dir(cluster.dir().join(format!("n{node}/blobs"))).expect("listed") {
            let sub = sub.expect("an entry").path();
            if !sub.is_dir() {
                continue;
            }
            for file in fs::read_dir(sub).expect("listed") {
                left.push(file.expect("a file").file_name().to_string_lossy().into_owned());
            }
        }
    }
    assert!(left.iter().all(|name| !name.contains('#')), "a partial file was left: {left:?}");
    // Nodes also start on a full disk.
    for node in 1..=3 {
        cluster.kill(node);
    }
    cluster.restart();
    let again = wait_for("the nodes work again", WAIT_TIMEOUT, || {
        let response = cluster.invoke(1, "echo", "", b"after a restart");
        (response.status == 200).then_some(response)
    });
    assert_eq!(again.text(), "after a restart");
}
