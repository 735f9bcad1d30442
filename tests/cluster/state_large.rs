//! Large values and many keys, on node processes. The default sizes are small. Raise them with
//! `FAASM_LARGE_BYTES=5368709120` for one value, `FAASM_MANY_KEYS=100000` for the keys of a user,
//! and `FAASM_PUSH_MIB=64` for a push.

use std::io::{Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use serde_json::Value;

const MIB: usize = 1 << 20;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Every 8 bytes of a value encode their offset.
fn fill(bytes: &mut [u8], off: u64) {
    for (word, at) in bytes.chunks_exact_mut(8).zip((off..).step_by(8)) {
        word.copy_from_slice(&at.to_le_bytes());
    }
}

fn begin(cluster: &Processes, node: usize, args: &[&str]) -> Child {
    Command::new(env!("CARGO_BIN_EXE_faasm"))
        .args(["--cluster", cluster.base(node)])
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("faasm should run")
}

fn served(cluster: &Processes) {
    wait_for("each shard is on all nodes", WAIT_TIMEOUT, || {
        let response = cluster.request(1, "GET /v1/shards", b"");
        let shards: Value = serde_json::from_slice(&response.body).ok()?;
        let shards = shards["shards"].as_array()?;
        let all = |shard: &Value| shard["in_sync"].as_array().is_some_and(|s| s.len() == 3);
        (shards.len() == 128 && shards.iter().all(all)).then_some(())
    });
}

#[test]
fn a_value_of_any_size_streams_in_and_out_of_a_cluster() {
    let size = number("FAASM_LARGE_BYTES").unwrap_or(20 * MIB as u64 + 4_104);
    let cluster = Processes::up(3);
    served(&cluster);
    let started = Instant::now();
    let mut put = begin(&cluster, 1, &["state", "put", "alice/large", "-"]);
    let mut stdin = put.stdin.take().expect("a pipe");
    let mut block = vec![0; MIB];
    for off in (0..size).step_by(MIB) {
        fill(&mut block, off);
        let len = usize::try_from(size - off).expect("the size should fit").min(MIB);
        stdin.write_all(&block[..len]).expect("the write should succeed");
    }
    let sent = started.elapsed();
    drop(stdin);
    assert!(put.wait().expect("the process should exit").success());
    let took = started.elapsed();
    println!("{size} bytes were sent in {sent:.1?} and there after {took:.1?}");

    for (node, off) in [(2, 0), (3, size / 2 / 8 * 8), (1, (size - 16) / 8 * 8)] {
        let started = Instant::now();
        let offset = off.to_string();
        let range = ["state", "get", "alice/large", "--offset", &offset, "--len", "16"];
        let got = begin(&cluster, node, &range)
            .wait_with_output()
            .expect("the process should exit")
            .stdout;
        let mut expected = [0; 16];
        fill(&mut expected, off);
        assert_eq!(got, expected, "at {off} through node {node}");
        println!("16 bytes at {off} took {:.1?}", started.elapsed());
    }
    let started = Instant::now();
    let mut get = begin(&cluster, 2, &["state", "get", "alice/large"]);
    let mut stdout = get.stdout.take().expect("a pipe");
    let (mut off, mut expected) = (0, vec![0; MIB]);
    while off < size {
        let len = usize::try_from(size - off).expect("the size should fit").min(MIB);
        stdout.read_exact(&mut block[..len]).expect("the request should be sent");
        fill(&mut expected, off);
        assert!(block[..len] == expected[..len], "at {off}");
        off += len as u64;
    }
    assert!(get.wait().expect("the process should exit").success());
    println!("all of it was read in {:.1?}", started.elapsed());
}

#[test]
fn small_writes_and_reads_proceed_during_large_pushes() {
    let mib = number("FAASM_PUSH_MIB").unwrap_or(24);
    let cluster = Processes::up(3);
    served(&cluster);
    let large = vec![1; usize::try_from(mib).expect("the size should fit") * MIB];
    let put = |path: &str, body: &[u8]| {
        let response = cluster.request(1, &format!("PUT /v1/state/alice/{path}"), body);
        assert!(matches!(response.status, 200 | 201), "{}", response.text());
    };
    let shard = |key: &str| {
        let response = cluster.request(1, &format!("GET /v1/state/alice/{key}?info"), b"");
        let info: Value = serde_json::from_slice(&response.body).expect("JSON");
        info["shard"]["shard"].clone()
    };
    put("large", &large);
    let of = shard("large");
    let small = (0..).map(|n| format!("small{n}")).find(|key| {
        put(key, b"0");
        shard(key) == of
    });
    let small = small.expect("a key in the same shard");
    let pushed = std::sync::atomic::AtomicBool::new(false);
    let (mut took, mut longest) = (Vec::new(), Duration::ZERO);
    std::thread::scope(|scope| {
        let pushes = scope.spawn(|| {
            let push = |round: u8| {
                let started = Instant::now();
                // It is written inside the value, so it must be copied there.
                put("large?offset=0", &vec![round + 2; large.len()]);
                started.elapsed()
            };
            let longest = (0..3).map(push).max();
            pushed.store(true, Ordering::SeqCst);
            longest.expect("three")
        });
        scope.spawn(|| {
            while !pushed.load(Ordering::SeqCst) {
                let got = cluster.request(2, "GET /v1/state/alice/large", b"");
                let first = got.body.first().copied();
                assert!(
                    got.body.iter().all(|byte| Some(*byte) == first),
                    "a push should be atomic"
                );
                assert!(got.status != 200 || got.body.len() == large.len());
            }
        });
        while !pushed.load(Ordering::SeqCst) {
            let started = Instant::now();
            put(&small, b"2");
            took.push(started.elapsed());
        }
        longest = pushes.join().expect("the pushes should succeed");
    });
    took.sort();
    let (median, worst) = (took[took.len() / 2], took[took.len() - 1]);
    let count = took.len();
    println!(
        "{count} small writes beside pushes of {mib} MiB that took up to {longest:.1?}: p50 \
         {median:.1?}, the slowest {worst:.1?}"
    );
    assert!(count > 6 && median < longest / 3, "small writes waited for whole pushes");
}

#[test]
fn the_quota_is_cluster_wide_and_counts_empty_values() {
    // The quota fits 256 empty values, or 64 that are one chunk smaller.
    let quota = "[state]\nuser_bytes = 262144\n";
    let cluster = Processes::with_options(3, quota);
    served(&cluster);
    let (made, rejected) = (AtomicUsize::new(0), AtomicUsize::new(0));
    std::thread::scope(|scope| {
        for node in 1..=3 {
            let (cluster, made, rejected) = (&cluster, &made, &rejected);
            scope.spawn(move || {
                // Long enough to receive the usage of the other nodes.
                for nth in 0..400 {
                    let line = format!("PUT /v1/state/alice/{node}-{nth}");
                    let response = cluster.request(node, &line, b"");
                    match response.status {
                        201 => made.fetch_add(1, Ordering::SeqCst),
                        403 => {
                            assert!(
                                response.text().contains("FAASM_EQUOTA"),
                                "{}",
                                response.text()
                            );
                            assert!(
                                response.text().contains("quota of alice"),
                                "{}",
                                response.text()
                            );
                            rejected.fetch_add(1, Ordering::SeqCst)
                        }
                        other => panic!("{other}: {}", response.text()),
                    };
                }
            });
        }
    });
    let made = made.load(Ordering::SeqCst);
    println!("{made} values were made, {} rejected", rejected.load(Ordering::SeqCst));
    // On its own, each of the three nodes would admit 256.
    assert!((256..768).contains(&made), "{made}");
    let full = |cluster: &Processes| {
        let response = cluster.request(1, "PUT /v1/state/alice/another", b"x");
        (response.status == 403).then_some(())
    };
    wait_for("every node knows that the quota is exhausted", WAIT_TIMEOUT, || full(&cluster));
    let bob = cluster.request(1, "PUT /v1/state/bob/k", b"x");
    assert_eq!(bob.status, 201, "another user's: {}", bob.text());
    for nth in 0..400 {
        for node in 1..=3 {
            cluster.request(node, &format!("DELETE /v1/state/alice/{node}-{nth}"), b"");
        }
    }
    wait_for("the quota has capacity again", WAIT_TIMEOUT, || {
        let response = cluster.request(1, "PUT /v1/state/alice/another", b"x");
        (response.status == 201).then_some(())
    });
    // The quota also holds for slow writes to different primaries, which exchange their usage every
    // second.
    assert_eq!(cluster.request(1, "PUT /v1/state/carol/large", &[1; 200_000]).status, 201);
    std::thread::sleep(Duration::from_secs(3));
    for nth in 0..12 {
        let response = cluster.request(1, &format!("PUT /v1/state/carol/{nth}"), &[1; 100_000]);
        assert_eq!(response.status, 403, "{nth}: {}", response.text());
    }
}

#[test]
fn many_keys_are_listed_in_pages_and_take_little_memory() {
    let keys =
        usize::try_from(number("FAASM_MANY_KEYS").unwrap_or(300)).expect("the size should fit");
    let cluster = Processes::up(3);
    served(&cluster);
    let before = cluster.resident(1);
    let started = Instant::now();
    std::thread::scope(|scope| {
        for thread in 0..32 {
            let cluster = &cluster;
            scope.spawn(move || {
                for nth in (thread..keys).step_by(32) {
                    let line = format!("PUT /v1/state/alice/key-{nth:06}");
                    let response = cluster.request(1 + nth % 3, &line, b"1");
                    assert_eq!(response.status, 201, "{}", response.text());
                }
            });
        }
    });
    println!("{keys} keys were made in {:.1?}", started.elapsed());
    let more = (cluster.resident(1).saturating_sub(before)) << 10;
    println!("node 1 takes {} bytes more of memory for each", more / keys as u64);
    // The memory of a few keys is within the noise.
    assert!(keys < 10_000 || more / (keys as u64) < 4_096, "the keys use too much memory");
    let list = |limit: usize| {
        let (started, limit) = (Instant::now(), limit.to_string());
        let args = ["--cluster", cluster.base(2), "--json", "state", "ls", "alice", "--limit"];
        let output = cluster.faasm(&[&args[..], &[&limit]].concat());
        let list: Value = serde_json::from_slice(&output.stdout).expect("JSON");
        let names = list["values"].as_array().expect("a list").iter();
        let names: Vec<String> =
            names.map(|value| value["key"].as_str().expect("a key").to_owned()).collect();
        println!("{} of them were listed in {:.1?}", names.len(), started.elapsed());
        names
    };
    let expected: Vec<String> = (0..keys).map(|nth| format!("key-{nth:06}")).collect();
    assert!(list(keys + 1) == expected);
    let some = 7.min(keys);
    assert_eq!(list(some), expected[..some]);
    (1..=3).for_each(|node| cluster.kill(node));
    let started = Instant::now();
    cluster.restart();
    println!("all nodes started again in {:.1?}", started.elapsed());
    wait_for("all shards are served", WAIT_TIMEOUT, || {
        cluster.try_request(2, "GET /v1/state/alice?limit=1", b"").ok().filter(|a| a.status == 200)
    });
    println!("and served after {:.1?}", started.elapsed());
    assert!(list(keys + 1) == expected);
}
