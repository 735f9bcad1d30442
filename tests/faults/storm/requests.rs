//! Input over HTTP: mutated requests, endless heads, truncated bodies, pipelined requests and
//! stalled clients.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use faasm_testkit::processes::Processes;
use rand::Rng;

use crate::corpus;
use crate::mutate::Mutator;

/// Connections that are left open in the middle of a head or a body.
const SLOW: usize = 100;
/// The time limit for a response. A connection that awaits more input is then abandoned.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(30);

/// Sends `count` requests.
pub fn send(cluster: &Processes, count: usize, seed: u64) {
    let address = cluster.base(2).trim_start_matches("http://").to_owned();
    let mut mutator = Mutator::new(seed, corpus::connections(), 64 << 10);
    let mut responses: BTreeMap<String, usize> = BTreeMap::new();
    let mut slow = Vec::new();
    for number in 0..count {
        let Ok(mut stream) = TcpStream::connect(&address) else { continue };
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT)).expect("a timeout");
        let input = match mutator.rng().random_range(0..24) {
            0 => endless(&mut mutator),
            1 => [mutator.input(), mutator.input(), mutator.input()].concat(),
            _ => mutator.input(),
        };
        // If the node stops reading, it has already responded.
        let _ = stream.write_all(&input);
        if slow.len() < SLOW && number % 3 == 0 {
            slow.push(stream);
            continue;
        }
        if mutator.rng().random_range(0..2) == 0 {
            let _ = stream.shutdown(Shutdown::Write);
        }
        let mut response = vec![0; 2048];
        let text = match stream.read(&mut response) {
            Ok(0) => "(closed)".to_owned(),
            Ok(len) => String::from_utf8_lossy(&response[..len]).into_owned(),
            Err(_) => "(waits for more)".to_owned(),
        };
        // A function that was uploaded may fail; the node may not.
        let internal = text.contains(" 500 ") && !text.contains("FAASM_E");
        assert!(!internal, "{text} for {input:02x?}");
        *responses.entry(text.chars().take(12).collect()).or_default() += 1;
    }
    // Send one more byte, and close.
    for mut stream in slow {
        let _ = stream.write_all(b"x");
    }
    println!("{responses:?}");
}

/// Sends one of several kinds of endless request head.
fn endless(mutator: &mut Mutator) -> Vec<u8> {
    let size = mutator.rng().random_range(1_000..200_000);
    match mutator.rng().random_range(0..4) {
        0 => format!("GET /{} HTTP/1.1\r\nHost: x\r\n\r\n", "a".repeat(size)).into_bytes(),
        1 => format!("GET / HTTP/1.1\r\nX: {}\r\n\r\n", "b".repeat(size)).into_bytes(),
        2 => format!("GET / HTTP/1.1\r\n{}\r\n", "A: b\r\n".repeat(size / 6)).into_bytes(),
        _ => vec![b'G'; size],
    }
}
