//! Initializations of which no snapshot can be taken.

use faasm_testkit::processes::Processes;

use super::{PLAIN, RESTORED, Upload, call};

/// What the guest leaves, and how the error names it.
const OBSTACLES: [(&str, &str); 14] = [
    ("file", "model.bin\" open"),
    ("directory", "a directory open"),
    ("pipe", "a pipe open"),
    ("socket", "a socket open"),
    ("stdin", "descriptor 0 closed"),
    ("temporary", "/tmp/cache"),
    ("mapping", "a mapping of the value \"weights\""),
    ("lock", "a lock on \"local\""),
    ("global lock", "a lock on \"global\""),
    ("mmap", "mmap"),
    ("child", "running chained call"),
    ("timer", "a timer running"),
    ("signal", "signal 10"),
    ("response", "an HTTP response started"),
];

#[test]
fn what_cannot_be_restored_is_named_unless_it_was_released() {
    let cluster = Processes::up(1);
    let alice = cluster.add_user("alice", &[]);
    let guest = Upload::of("snapshots/obstacles");
    guest.register(&alice, PLAIN);
    for (resource, name) in OBSTACLES {
        let leaving = guest.clone().variable("LEAVE", resource);
        let message = leaving.rejection(&alice);
        let is_named = message.starts_with("cannot take a snapshot: ") && message.contains(name);
        assert!(is_named, "{resource}: {message}");

        leaving.variable("RELEASE", "1").register(&alice, RESTORED);
        for _ in 0..2 {
            assert_eq!(call(&alice, RESTORED, "", ""), (0, resource.into()));
        }
    }
}

#[test]
fn a_failed_initialization_leaves_the_previous_version() {
    let cluster = Processes::up(1);
    let alice = cluster.add_user("alice", &[]);
    let guest = Upload::of("snapshots/obstacles");
    guest.clone().variable("LEAVE", "error").rejection(&alice);
    assert_eq!(alice.invoke(1, RESTORED, "", b"").code(), "FAASM_ENOENT");

    guest.clone().variable("LEAVE", "previous").register(&alice, RESTORED);
    for (failure, cause) in [("error", "code 4"), ("exit", "code 0"), ("trap", "unreachable")] {
        let message = guest.clone().variable("LEAVE", failure).rejection(&alice);
        assert!(message.contains(cause), "{failure}: {message}");
        assert!(message.contains(":\ninitializing"), "the log should be shown: {message}");
        assert_eq!(call(&alice, RESTORED, "", "").1, "previous");
    }
    let message = guest.variable("LEAVE", "loop").option("run_time=200ms").rejection(&alice);
    assert!(message.contains("initialization failed") && message.contains("time"), "{message}");
    assert_eq!(call(&alice, RESTORED, "", "").1, "previous");
}
