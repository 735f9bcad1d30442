//! Each call gets fresh per-call state. Everything else is as the initialization left it.

use std::collections::HashSet;
use std::process::Command;

use faasm_testkit::client::agent;
use faasm_testkit::processes::Processes;

use super::{PLAIN, RESTORED, Upload, call, call_both, value};

fn probe() -> Upload {
    let probe = Upload::of("snapshots/probe").option("output=stdout");
    probe.variable("REPLACED", "function").variable("REMOVED", "function")
}

#[test]
fn the_zygote_runs_once_and_a_chained_call_sees_its_effects() {
    let cluster = Processes::up(1);
    let alice = cluster.add_user("alice", &[]);
    let description = probe().register(&alice, RESTORED);
    assert!(description.to_string().contains("unfinished line of the initialization"));
    let chained = "9 constructor zygote hook second-hook chained atexit";
    assert_eq!(call(&alice, RESTORED, "arg=chain", ""), (0, chained.into()));
    assert_eq!(value(&alice, "initializations"), "s", "the zygote should run only once");

    probe().register(&alice, PLAIN);
    assert_eq!(call_both(&alice, "arg=chain", "").1, chained);
}

#[test]
fn a_call_starts_in_the_directory_that_the_zygote_entered() {
    let cluster = Processes::up(1);
    let alice = cluster.add_user("alice", &[]);
    probe().variable("ENTER", "/tmp").register_both(&alice);
    assert!(call_both(&alice, "", "").1.contains("\ndirectory /tmp\n"));
}

#[test]
fn a_call_is_like_a_forked_child_with_its_own_process_id() {
    let cluster = Processes::up(2);
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/guests/snapshots/fork.c");
    let native = cluster.dir().join("fork");
    let mut gcc = Command::new("gcc");
    assert!(gcc.args(["-pthread", source, "-o"]).arg(&native).status().unwrap().success());
    let forked = String::from_utf8(Command::new(native).output().unwrap().stdout).unwrap();

    let alice = cluster.add_user("alice", &[]);
    Upload::of("snapshots/fork").option("output=stdout").register_both(&alice);
    let mut ids = HashSet::new();
    for (name, expected) in [(RESTORED, forked.lines().next().unwrap()), (PLAIN, "")] {
        for node in [1, 2].repeat(10) {
            let output = alice.invoke(node, name, "", b"").text();
            let (events, id) = output.split_once('\n').expect("two lines");
            assert_eq!(events, expected);
            assert!(ids.insert(id.parse::<u32>().unwrap()), "{id} is in {ids:?}");
        }
    }
}

#[test]
fn randomness_and_the_time_are_fresh() {
    let cluster = Processes::up(1);
    let alice = cluster.add_user("alice", &[]);
    probe().register(&alice, RESTORED);
    let outputs: Vec<_> = (0..8).map(|_| call(&alice, RESTORED, "arg=random", "").1).collect();
    let distinct = |column| {
        let words = outputs.iter().map(|output| output.split(' ').nth(column).expect("a word"));
        words.collect::<HashSet<_>>().len()
    };
    // Only the number that the zygote drew is shared.
    assert_eq!((0..7).map(distinct).collect::<Vec<_>>(), [1, 8, 8, 8, 8, 8, 8], "{outputs:#?}");
    assert_eq!(value(&alice, "initializations"), "s", "the zygote should run only once");
}

#[test]
fn the_environment_and_the_input_are_the_calls() {
    let cluster = Processes::up(1);
    let alice = cluster.add_user("alice", &[]);
    probe().register_both(&alice);
    let own = "arg=a&arg=b&env=OWN=1&env=ADDED=call&env=REPLACED=call&env=REMOVED=call&env=TZ=EST5";
    let (result, report) = call_both(&alice, own, "first");
    assert_eq!(result, 3);
    for part in ["ADDED=call", "REMOVED=call", "argument b", "stdin first", "zone EST", "later 1"] {
        assert!(report.contains(part), "{part} should be in {report}");
    }
    assert!(report.contains("zygote hook-with-variable second-hook main signal\n"), "{report}");

    let report = call_both(&alice, "", "second").1;
    for part in ["ADDED=zygote", "REPLACED=zygote", "stdin second", "zone UTC", "opened 2"] {
        assert!(report.contains(part), "{part} should be in {report}");
    }
    assert!(!report.contains("REMOVED") && !report.contains("OWN"), "{report}");
}

#[test]
fn each_request_is_parsed_anew() {
    let cluster = Processes::with_options(1, "[web]\naddress = \"127.0.0.1:0\"");
    let alice = cluster.add_user("alice", &[]);
    let description = probe().option("http&public").register(&alice, RESTORED);
    let url = description["url"].as_str().expect("the endpoint's URL");
    let request = agent().post(format!("{url}?name=one")).header("Cookie", "name=two");
    let text = request.send("three").unwrap().body_mut().read_to_string().unwrap();
    assert_eq!(text, "POST one two three atexit");
    let text = agent().get(url).call().unwrap().body_mut().read_to_string().unwrap();
    assert_eq!(text, "GET - -  atexit");
}
