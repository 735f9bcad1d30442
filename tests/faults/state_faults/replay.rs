//! A restarted primary applies its log in many turns, and must not respond from the values of an
//! earlier one.

use std::time::{Duration, Instant};

use faasm_testkit::processes::Processes;
use faasm_testkit::wait::WAIT_TIMEOUT;

/// Each takes a turn of the replay. Together they are too small to cause a checkpoint.
const LARGE_WRITES: usize = 100;
/// Much shorter than the replay.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

#[test]
fn the_first_listing_after_a_crash_has_the_last_write() {
    let cluster = Processes::up(1);
    let large = vec![1; 1_000_000];
    for body in std::iter::repeat_n(&large[..], LARGE_WRITES).chain([&b"last"[..]]) {
        let response = cluster.request(1, "PUT /v1/state/alice/value", body);
        assert!(response.status < 300, "{}", response.text());
    }
    let list = "GET /v1/state/alice";
    let expected = cluster.request(1, list, b"").text();
    assert!(expected.contains(r#""size":4,"#), "{expected}");
    for _ in 0..3 {
        cluster.kill(1);
        std::thread::scope(|scope| {
            scope.spawn(|| cluster.restart());
            let deadline = Instant::now() + WAIT_TIMEOUT;
            let listing = loop {
                match cluster.try_request(1, list, b"") {
                    Ok(response) if response.status == 200 => break response.text(),
                    _ => assert!(Instant::now() < deadline, "the state stays unavailable"),
                }
                std::thread::sleep(POLL_INTERVAL);
            };
            assert_eq!(listing, expected);
        });
    }
}
