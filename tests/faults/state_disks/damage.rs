//! Randomly corrupts the logs, values, element bounds and checkpoints of a running or stopped node:
//! bits, tails, pages and whole files. Reads return only acknowledged bytes, and the replicas are
//! repaired. `FAASM_DAMAGE` sets the number of rounds.

use faasm_harness::{seed, setting};
use faasm_testkit::client::Response;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use super::*;
use crate::file_damage::corrupt_file;

/// Files that are damaged in a round.
const FILES: usize = 40;

/// Retries until the request succeeds, because a repair may delay it.
pub(super) fn request_with_retries(
    cluster: &Processes,
    node: usize,
    line: &str,
    body: &[u8],
) -> Response {
    wait_for(line, 2 * WAIT_TIMEOUT, || {
        let response = cluster.request(node, line, body);
        (response.status != 503).then_some(response)
    })
}

fn write(cluster: &Processes, node: usize, keys: &[String], round: u8) {
    each(keys, |key| {
        let line = format!("PUT /v1/state/alice/{key}");
        let response = request_with_retries(cluster, node, &line, &bytes(key, round));
        assert!(matches!(response.status, 200 | 201), "n{node}, {key}: {}", response.text());
    });
}

fn read(cluster: &Processes, node: usize, keys: &[String], round: u8) {
    each(keys, |key| {
        let response =
            request_with_retries(cluster, node, &format!("GET /v1/state/alice/{key}"), b"");
        assert_eq!(response.status, 200, "n{node}, {key}: {}", response.text());
        assert!(response.body == bytes(key, round), "n{node} returned wrong bytes for {key}");
    });
}

fn corrupt_files(cluster: &Processes, node: usize, random: &mut StdRng) {
    let state = cluster.dir().join(format!("n{node}/state"));
    let all = files(&state.join("values"), &|_| true);
    let logs = files(&state.join("log"), &|name| !name.contains("LOCK"));
    let mut done: std::collections::BTreeMap<String, usize> = Default::default();
    for _ in 0..FILES {
        let log = random.random_bool(0.03);
        let Some(path) = (if log { &logs } else { &all }).choose(random) else { continue };
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let kind = if log { "log" } else { &name[..1] };
        let how = format!("{kind} {}", corrupt_file(path, random));
        *done.entry(how).or_default() += 1;
    }
    println!("n{node}: {done:?}");
}

#[test]
fn corruption_on_one_node_never_reaches_a_reader() {
    let rounds = setting("FAASM_DAMAGE").unwrap_or(1);
    let seed = seed("FAASM_DAMAGE_SEED");
    println!("replay: FAASM_DAMAGE={rounds} FAASM_SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    // Checkpoints are frequent.
    let cluster = Processes::with_options(3, "[state]\nlog_bytes = 1048576\n");
    let keys = keys();
    write(&cluster, 1, &keys, 0);
    for round in 1..=rounds as u8 {
        wait_in_sync(&cluster);
        let node = random.random_range(1..=3);
        let runs = random.random_bool(0.5);
        println!("round {round}: n{node} {}", if runs { "runs" } else { "is down" });
        if !runs {
            cluster.kill(node);
        }
        corrupt_files(&cluster, node, &mut random);
        if runs {
            write(&cluster, 1 + usize::from(round) % 3, &keys, round);
        } else {
            cluster.restart();
            read(&cluster, node, &keys, round - 1);
            write(&cluster, 1 + usize::from(round) % 3, &keys, round);
        }
        (1..=3).for_each(|node| read(&cluster, node, &keys, round));
        wait_in_sync(&cluster);
        // Another node is lost while some corruption is still undetected.
        let other = node % 3 + 1;
        cluster.kill(other);
        read(&cluster, node, &keys, round);
        write(&cluster, node, &keys[..20], round);
        cluster.restart();
        read(&cluster, other, &keys, round);
    }
}
