//! The blob store of real nodes: in a bucket of an S3 service, and on a disk that is full.

mod migration;
mod redundancy;

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::common::guests::guest;
use crate::common::harness::{cache_directory, isolated, skip};
use crate::common::processes::{PATIENCE, Processes, wait_for};

/// A server of S3's API on loopback. Dropping it ends it.
pub struct Server {
    process: Child,
    pub endpoint: String,
}

impl Server {
    /// Starts one on a free port; reports a skip if it is not installed.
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
            .expect("it starts");
        let stderr = BufReader::new(process.stderr.take().expect("a pipe"));
        let (tell, told) = std::sync::mpsc::channel();
        // Reads on to the end, so that the server never waits for a reader.
        std::thread::spawn(move || {
            for line in stderr.lines().map_while(Result::ok) {
                if let Some((_, url)) = line.split_once("Running on ") {
                    let _ = tell.send(url.trim().to_owned());
                }
            }
        });
        let endpoint = told.recv_timeout(PATIENCE).expect("it says where it listens");
        Some(Self { process, endpoint })
    }

    pub fn make_bucket(&self, name: &str) {
        let agent: ureq::Agent = ureq::Agent::config_builder().proxy(None).build().new_agent();
        let made = agent.put(format!("{}/{name}", self.endpoint)).send_empty();
        assert_eq!(made.expect("the bucket is made").status(), 200);
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn nodes_that_keep_blobs_in_a_bucket_work_on_without_it() {
    if isolated(&[], "export AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=secret").is_none() {
        return;
    }
    let Some(server) = Server::start() else { return };
    server.make_bucket("blobs");
    let endpoint = &server.endpoint;
    let s3_options = |bucket: &str| {
        format!("[blobs.s3]\nbucket = \"{bucket}\"\nendpoint = \"{endpoint}\"\nallow_http = true\n")
    };
    assert_refused(&s3_options("elsewhere"), true, "the bucket does not exist");
    assert_refused(&s3_options("blobs"), false, "AWS_ACCESS_KEY_ID is not set");

    let cluster = Processes::with_options(3, &s3_options("blobs"));
    cluster.must_upload(1, "echo", "");
    for node in 1..=3 {
        let answer = cluster.invoke(node, "echo", &format!("node={node}"), b"from the bucket");
        assert_eq!((answer.status, &*answer.text()), (200, "from the bucket"));
    }
    for node in 2..=3 {
        let fetched = cluster.metric(node, "faasm_blob_reads_total", "from=\"bucket\"");
        assert!(fetched.is_some_and(|count| count >= 1.0), "n{node}: {fetched:?}");
    }
    // What the bucket alone has outlives the disks of all nodes.
    for node in 1..=3 {
        cluster.kill(node);
        for folder in ["blobs", "compiled"] {
            fs::remove_dir_all(cluster.dir().join(format!("n{node}/{folder}"))).expect("removed");
        }
    }
    cluster.restart();
    for node in 1..=3 {
        let answer = cluster.invoke(node, "echo", &format!("node={node}"), b"again");
        assert_eq!((answer.status, &*answer.text()), (200, "again"));
    }

    drop(server);
    for node in 1..=3 {
        let answer = cluster.invoke(node, "echo", &format!("node={node}"), b"cached");
        assert_eq!((answer.status, &*answer.text()), (200, "cached"));
    }
    let begun = Instant::now();
    let refused = cluster.upload(2, "args", "");
    assert_eq!((refused.status, &*refused.code()), (503, "FAASM_EUNAVAILABLE"), "{refused:?}");
    assert!(refused.text().contains("bucket `blobs` at http://127.0.0.1:"), "{}", refused.text());
    assert!(begun.elapsed() < Duration::from_secs(20), "{:?}", begun.elapsed());
}

/// A node with these options does not start, and says this.
fn assert_refused(options: &str, keys: bool, why: &str) {
    let dir = tempfile::tempdir().expect("a folder");
    let file = dir.path().join("options.toml");
    fs::write(&file, options).expect("written");
    let mut up = Command::new(env!("CARGO_BIN_EXE_faasm"));
    up.args(["cluster", "up", "--nodes", "1", "--options"]).arg(&file);
    up.env("FAASM_DATA_DIR", dir.path().join("data")).env_remove("FAASM_CLUSTER");
    if !keys {
        up.env_remove("AWS_ACCESS_KEY_ID");
    }
    let output = up.output().expect("faasm starts");
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    let log = fs::read_to_string(dir.path().join("data/n1/node.log")).unwrap_or_default();
    assert!(!output.status.success(), "{text}");
    assert!(text.contains(why) || log.contains(why), "{text}\n{log}");
}

const MIB: u64 = 1 << 20;

/// A module that is `len` bytes longer than it has to be, like no other of that length.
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
fn a_cluster_whose_disk_is_full_refuses_uploads_and_goes_on() {
    let setup = r#"mount -t tmpfs -o size=160m none "$DIR" && export TMPDIR="$DIR""#;
    if isolated(&["--map-root-user", "--mount"], setup).is_none() {
        return;
    }
    let reserve = 48 * MIB;
    let cluster = Processes::with_options(3, &format!("[files]\nreserve_bytes = {reserve}\n"));
    cluster.must_upload(1, "echo", "");
    let wasm = fs::read(guest("echo")).expect("the guest was compiled");
    let upload = |seed: u8| {
        let node = usize::from(seed) % 3 + 1;
        let line = format!("PUT /v1/functions/alice/big{seed}");
        cluster.ask(node, &line, &padded(&wasm, seed, 8 << 20))
    };
    let mut stored = 0;
    let refused = loop {
        let answer = upload(stored);
        if answer.status != 200 {
            break answer;
        }
        stored += 1;
        assert!(stored < 20, "it is never full");
    };
    assert!(stored >= 1, "{refused:?}");
    assert_eq!((refused.status, &*refused.code()), (507, "FAASM_EFULL"), "{}", refused.text());
    assert!(refused.text().contains("blobs.reserve_bytes"), "{}", refused.text());
    let disk = rustix::fs::statvfs(cluster.dir()).expect("the disk");
    assert!(disk.f_bavail * disk.f_frsize > reserve / 2, "the reserve was used up");

    // Calls of old and new functions, and what Raft has to write, go on.
    for node in 1..=3 {
        let pinned = format!("node={node}");
        assert_eq!(cluster.invoke(node, "echo", &pinned, b"on").text(), "on");
        for seed in 0..stored {
            let answer = cluster.invoke(node, &format!("big{seed}"), &pinned, b"big");
            assert_eq!(answer.text(), "big");
        }
        assert_eq!(cluster.ready(node).map(|(status, _)| status), Some(200));
    }
    let deleted = cluster.ask(2, "DELETE /v1/functions/alice/big0", b"");
    assert_eq!(deleted.status, 200, "{}", deleted.text());
    let mut left = Vec::new();
    for node in 1..=3 {
        for sub in fs::read_dir(cluster.dir().join(format!("n{node}/blobs"))).expect("listed") {
            for file in fs::read_dir(sub.expect("a folder").path()).expect("listed") {
                left.push(file.expect("a file").file_name().to_string_lossy().into_owned());
            }
        }
    }
    assert!(left.iter().all(|name| !name.contains('#')), "half a file was left: {left:?}");
    // Nodes start on such a disk, too.
    for node in 1..=3 {
        cluster.kill(node);
    }
    cluster.restart();
    let again = wait_for("the nodes work again", PATIENCE, || {
        let answer = cluster.invoke(1, "echo", "", b"after a restart");
        (answer.status == 200).then_some(answer)
    });
    assert_eq!(again.text(), "after a restart");
}
