//! Functions in Rust.

use super::{Home, source, succeeds};
use crate::common::processes::Processes;

#[test]
fn all_of_the_crate_does_what_it_says() {
    let home = Home::new();
    home.ok("new probe --lang rust");
    home.write("probe/src/main.rs", source("tests/guests/rust_sdk.rs"));
    assert_eq!(home.ok("run probe"), "all is well");
}

#[test]
fn the_examples_work_on_three_nodes() {
    let home = Home::new();
    let cluster = Processes::up(3);
    home.ok("new example --lang rust");
    for name in ["fib", "counter"] {
        home.write("example/src/main.rs", source(&format!("sdk/rust/examples/{name}.rs")));
        let mut upload = home.faasm(&format!("upload alice/{name} example --policy spread"));
        succeeds(upload.env("FAASM_DATA_DIR", cluster.dir()));
    }
    assert_eq!(cluster.invoke(2, "fib", "", b"7").text(), "13");

    let count = |node| cluster.done(&["invoke", "alice/counter", "--node", node]);
    let mut counts = std::thread::scope(|scope| {
        let calls = ["1", "2", "3", "1", "2", "3"].map(|node| scope.spawn(move || count(node)));
        calls.map(|call| call.join().unwrap())
    });
    counts.sort();
    assert_eq!(counts.concat(), "123456");
}
