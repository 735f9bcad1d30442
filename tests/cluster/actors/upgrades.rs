//! New versions of an actor's code.

use faasm_testkit::guests::guest_bytes;
use faasm_testkit::processes::Processes;

use super::{MODES, cluster_with_probes, upload};

pub const OLD: &str = "probe-version-1";
pub const NEW: &str = "probe-version-2";

pub fn new_probe() -> Vec<u8> {
    let mut module = guest_bytes("actors/probe");
    let at = memchr::memmem::find(&module, OLD.as_bytes()).expect("the module has its version");
    module[at..at + NEW.len()].copy_from_slice(NEW.as_bytes());
    module
}

#[test]
fn an_upgrade_passes_the_saved_state_and_a_failed_one_changes_nothing() {
    let cluster = &cluster_with_probes(1, "", &MODES);
    let keys = ["good", "save%20fails", "save%20traps", "load%20fails", "load%20traps"];
    for mode in MODES {
        let actors @ [good, failing @ ..] = keys.map(|key| cluster.actor(mode, key));
        for actor in actors {
            actor.ask(&format!("add 5; fill 1; remember {}", actor.key.replace("%20", " ")));
        }
        let response = upload(cluster, mode, &format!("actor={mode}"), &new_probe());
        assert!(response.contains("faasm actors upgrade"), "{response}");
        assert_eq!([good.ask("version"), cluster.actor(mode, "new").ask("version")], [OLD, NEW]);

        let upgrade = cluster.try_run(1, &["actors", "upgrade", &format!("alice/{mode}")]);
        let (_, errors) = upgrade.expect_err("some hooks fail");
        assert!(errors.contains("failed for 4 actors"), "{errors}");
        let questions = ["version", "add 1", "verify"];
        assert_eq!(questions.map(|it| good.ask(it)), [NEW, "6", "0 MiB"]);
        assert_eq!(cluster.actor(mode, "loads").ask("add 0"), "1", "the load hook runs once");
        for actor in failing {
            assert_eq!(questions.map(|it| actor.ask(it)), [OLD, "6", "1 MiB"], "{}", actor.key);
            assert!(actor.view().expect("the actor exists").outdated);
        }
    }
    cluster.kill(1);
    cluster.restart();
    let [good, failed, ..] = keys.map(|key| cluster.actor("durable", key));
    assert_eq!([good.ask("version"), good.ask("add 0"), failed.ask("version")], [NEW, "6", OLD]);
}

#[test]
fn a_cxx_actor_without_hooks_works_but_cannot_change_its_code() {
    let (cluster, module) = (&Processes::up(1), guest_bytes("actors/words"));
    assert!(upload(cluster, "words", "actor=durable", &module).contains("never be upgraded"));
    let actor = cluster.actor("words", "a");
    assert_eq!(["constructed", "handles"].map(|word| actor.ask(word)), ["11", "ok"]);
    let thrown = cluster.try_run(1, &["invoke", "alice/words", "--actor=a", "--input=throw"]);
    let (_, log) = thrown.expect_err("the exception is not caught");
    assert!(log.contains("thrown by the handler"), "{log}");

    // A change of settings needs no hooks.
    cluster.run_ok(&["config", "alice/words", "--log=1KiB"]);
    assert_eq!(cluster.run_ok(&["actors", "upgrade", "alice/words", "a"]), "Upgraded 1 actor\n");
    upload(cluster, "words", "actor=durable", &new_probe());
    assert!(cluster.try_run(1, &["actors", "upgrade", "alice/words"]).is_err());
    assert_eq!(actor.ask("constructed"), "12");

    upload(cluster, "plain", "", &module);
    let (_, log) = cluster.try_run(1, &["invoke", "alice/plain"]).expect_err("it has no main");
    assert!(log.contains("upload it with --actor"), "{log}");
}
