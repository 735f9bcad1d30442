//! Exports, imports, and the upgrades of actors that are large or cannot wake.

use faasm_testkit::guests::guest_bytes;
use faasm_testkit::processes::Processes;

use super::upgrades::{NEW, OLD, new_probe};
use super::{MODES, cluster_with_probes, signal, upload, upload_probe, wait_for_signal};

fn state_file(cluster: &Processes) -> String {
    cluster.dir().join("saved").to_str().expect("the path is text").to_owned()
}

#[test]
fn an_actor_whose_wake_hook_traps_or_hangs_can_be_exported_and_upgraded() {
    let cluster = &cluster_with_probes(1, "actors.idle = '1s'", &[]);
    let keys = ["wake%20traps", "wake%20hangs"];
    for mode in MODES {
        upload_probe(cluster, mode, &format!("actor={mode}&run_time=1s"));
        for key in keys {
            cluster.actor(mode, key).ask(&format!("add 5; remember {}", key.replace("%20", " ")));
        }
    }
    for mode in MODES {
        let function = &format!("alice/{mode}");
        let actors = keys.map(|key| cluster.actor(mode, key));
        actors.iter().for_each(|actor| _ = actor.wait_for_status("hibernated"));
        assert_eq!(actors[0].send("add 0").status, 500);

        cluster.run_ok(&["actors", "export", function, "wake traps", &state_file(cluster)]);
        upload(cluster, mode, &format!("actor={mode}"), &new_probe());
        assert_eq!(cluster.run_ok(&["actors", "upgrade", function]), "Upgraded 2 actors\n");
        cluster.run_ok(&["actors", "import", function, "copy", &state_file(cluster)]);
        for actor in actors.into_iter().chain([cluster.actor(mode, "copy")]) {
            assert_eq!([actor.ask("version"), actor.ask("add 1")], [NEW, "6"], "{}", actor.key);
        }
    }
}

#[test]
fn an_import_keeps_the_alarm_and_a_rejected_one_changes_nothing() {
    let cluster = &cluster_with_probes(1, "", &["durable", "plain"]);
    let file = &state_file(cluster);
    let transfer =
        |action, key| cluster.try_run(1, &["actors", action, "alice/durable", key, file]);
    let target = cluster.actor("durable", "target");
    target.ask("add 7");
    cluster.actor("durable", "bad").ask("remember load fails");
    transfer("export", "bad").unwrap();
    for key in ["target", "missing"] {
        let (_, error) = transfer("import", key).expect_err("the load hook fails");
        assert!(error.contains("load hook"), "{error}");
    }
    assert_eq!(target.ask("add 0"), "7");
    assert!(cluster.actor("durable", "missing").view().is_none());

    cluster.actor("durable", "source").ask("add 20");
    transfer("export", "source").unwrap();
    target.ask("alarm 3000 add 1");
    transfer("import", "target").unwrap();
    target.ask_until("add 0", "21");
}

#[test]
fn an_upgrade_that_has_timed_out_does_not_apply_later() {
    let cluster = &cluster_with_probes(1, "", &["durable", "plain"]);
    let actor = cluster.actor("durable", "busy");
    actor.ask("post busy signal started, wait go");
    wait_for_signal(cluster, "started");
    upload(cluster, "durable", "actor=durable", &new_probe());
    let error = std::thread::scope(|scope| {
        scope.spawn(|| {
            std::thread::sleep(std::time::Duration::from_secs(2));
            signal(cluster, "go");
        });
        let upgrade = ["actors", "upgrade", "alice/durable", "busy", "--timeout=100ms"];
        cluster.try_run(1, &upgrade).expect_err("a turn is in its way").1
    });
    assert!(error.contains("the actor is unchanged"), "{error}");
    assert_eq!(actor.ask("version"), OLD);
}

#[test]
fn an_actor_is_upgraded_and_exported_although_its_node_has_no_memory_for_two() {
    let cluster = &Processes::with_options(1, "memory.limit = '512MiB'");
    let mut module = guest_bytes("actors/large");
    upload(cluster, "large", "actor=durable", &module);
    let actor = cluster.actor("large", "a");
    let before = actor.ask("fill 48");
    let at = memchr::memmem::find(&module, b"large-version-1").expect("the module has its version");
    module[at + "large-version-".len()] = b'2';
    upload(cluster, "large", "actor=durable", &module);
    assert_eq!(cluster.run_ok(&["actors", "upgrade", "alice/large"]), "Upgraded 1 actor\n");
    assert_eq!(actor.ask("sum"), before.replace("version-1", "version-2"));

    // That is more than a user's ordinary inputs and outputs may take on this node.
    cluster.run_ok(&["actors", "export", "alice/large", "a", &state_file(cluster)]);
    cluster.run_ok(&["actors", "import", "alice/large", "a", &state_file(cluster)]);
    assert_eq!(actor.ask("sum"), before.replace("version-1", "version-2"));
}

#[test]
fn only_an_unscoped_token_can_export_and_no_record_has_the_state() {
    let cluster = &cluster_with_probes(1, "", &["durable"]);
    cluster.actor("durable", "a").ask("remember confidential");
    let export = "POST /v1/actors/alice/durable/export?actor=a";
    let exported = cluster.admin().request(1, export, b"");
    assert!(memchr::memmem::find(&exported.body, b"confidential").is_some());
    let calls = cluster.admin().request(1, "GET /v1/calls", b"").text();
    let calls: serde_json::Value = serde_json::from_str(&calls).unwrap();
    assert_eq!(calls["calls"].as_array().map(Vec::len), Some(1), "{calls}");

    let mut reader = cluster.admin();
    reader.token = cluster.run_ok(&["user", "token", "admin", "--read-only"]).trim().to_owned();
    assert_eq!(reader.request(1, export, b"").status, 403);
}
