//! Certificate rotation under load loses no call: new node keys, a new CA, and a node that was down
//! meanwhile.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use faasm::api::certs::CertsView;
use faasm::net::CertificateAuthority;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{StopOnDrop, WAIT_TIMEOUT, wait_for};
use rustix::process::Signal;

use crate::call_load::wait_for_more;

const NODES: usize = 3;

/// Makes remote calls in sequence, and checks each response.
fn call(cluster: &Processes, client: usize, stop: &AtomicBool, right: &AtomicU64) {
    for turn in 0.. {
        if stop.load(Ordering::SeqCst) {
            return;
        }
        let (function, input) = match turn % 2 {
            0 => ("echo", format!("client {client}, call {turn}")),
            _ => ("sleep", format!("{}", 50 + turn % 200)),
        };
        // The third node is the one that is stopped.
        let line = format!("/v1/functions/alice/{function}/invoke?policy=spread&timeout=20s");
        let response = cluster.request(client % 2 + 1, &format!("POST {line}"), input.as_bytes());
        assert_eq!((response.status, response.text()), (200, input));
        right.fetch_add(1, Ordering::SeqCst);
    }
}

fn certs(cluster: &Processes) -> CertsView {
    serde_json::from_str(&cluster.run_ok(&["cert", "ls", "--json"])).expect("the certificates")
}

fn keys(view: &CertsView) -> Vec<Vec<String>> {
    view.nodes.iter().map(|node| node.registered.clone()).collect()
}

#[test]
fn certificates_and_the_ca_rotate_under_load_and_a_stopped_node_catches_up() {
    let cluster = Processes::up(NODES);
    cluster.must_upload(1, "echo", "");
    cluster.must_upload(1, "sleep", "");
    wait_for("the keys of all nodes are registered", WAIT_TIMEOUT, || {
        keys(&certs(&cluster)).iter().all(|keys| keys.len() == 1).then_some(())
    });
    let (stop, right) = (AtomicBool::new(false), AtomicU64::new(0));
    std::thread::scope(|scope| {
        let (cluster, stop, right) = (&cluster, &stop, &right);
        for client in 0..2 {
            scope.spawn(move || call(cluster, client, stop, right));
        }
        let stopping = StopOnDrop(stop);
        let more = || wait_for_more(right, 20, stop);
        more();
        let before = keys(&certs(cluster));
        let ca = cluster.run_ok(&["cert", "ca"]);
        cluster.run_ok(&["cert", "rotate"]);
        let after = certs(cluster);
        assert_eq!((after.generation, after.replacing), (2, false));
        assert!(keys(&after).iter().zip(&before).all(|(new, old)| new.len() == 1 && new != old));
        assert_eq!(cluster.run_ok(&["cert", "ca"]), ca);
        more();

        cluster.signal(3, Signal::TERM);
        let gone = || certs(cluster).nodes.iter().any(|node| !node.live).then_some(());
        wait_for("n3 is down", Duration::from_secs(20), gone);
        let text = cluster.run_ok(&["cert", "rotate", "--authority"]);
        assert!(text.contains("n3 will switch"), "{text}");
        assert!(certs(cluster).replacing);
        more();
        cluster.restart();
        wait_for("n3 has caught up, and the old CA is no longer trusted", WAIT_TIMEOUT, || {
            let view = certs(cluster);
            let follows = view.nodes.iter().all(|node| node.generation == Some(3));
            (follows && !view.replacing && keys(&view).iter().all(|keys| keys.len() == 1))
                .then_some(())
        });
        assert_ne!(cluster.run_ok(&["cert", "ca"]), ca);
        // Every founding node stores the new CA, including n3, which was down.
        for directory in ["n1/certs", "n2/certs", "n3/certs", "ca"] {
            let authority = CertificateAuthority::load(&cluster.dir().join(directory));
            assert!(authority.is_ok(), "{directory}: {:?}", authority.err());
        }
        more();
        drop(stopping);
    });
    println!("{} calls right", right.load(Ordering::SeqCst));
}

#[test]
fn tls_clients_follow_a_ca_rotation_or_get_a_hint_and_old_join_tokens_are_invalid() {
    let cluster = Processes::with_options(1, "[gateway]\ntls = true\n");
    let join_token = cluster.run_ok(&["nodes", "token", "--uses", "2"]);
    let read = |name: &str| std::fs::read_to_string(cluster.dir().join(name)).expect("a file");
    let (old, token) = (cluster.dir().with_extension("old.pem"), read("admin.token"));
    let before = read("ca/ca.pem");
    std::fs::write(&old, &before).expect("a copy");
    let elsewhere = |args: &[&str]| {
        let ca = old.to_str().expect("UTF-8");
        let who = ["--cluster", cluster.base(1), "--ca", ca, "--token", token.trim()];
        let output = cluster.faasm(&[&who, args].concat());
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    wait_for("the node's key is registered", WAIT_TIMEOUT, || {
        (keys(&certs(&cluster))[0].len() == 1).then_some(())
    });

    let text = cluster.run_ok(&["cert", "rotate", "--authority"]);
    assert!(
        text.contains("join tokens are no longer valid") && text.contains("faasm cert ca"),
        "{text}"
    );
    // While the old CA cross-signs the new one, a client that trusts only the old one can connect.
    assert_eq!(elsewhere(&["nodes"]), (true, String::new()));
    wait_for("the old CA is no longer trusted", WAIT_TIMEOUT, || {
        (!certs(&cluster).replacing).then_some(())
    });
    cluster.run_ok(&["cert", "rotate"]);
    assert_ne!(read("ca/ca.pem"), before);
    assert_eq!(cluster.run_ok(&["cert", "ca"]).trim(), read("ca/ca.pem").trim());
    CertificateAuthority::load(&cluster.dir().join("ca")).expect("the key");
    let (done, error) = elsewhere(&["nodes"]);
    let advice = error.contains("was replaced") && error.contains("certs/ca.pem");
    assert!(!done && advice && error.contains(old.to_str().expect("UTF-8")), "{error}");

    // Over TLS, the new node detects this itself. Otherwise the member reports it.
    assert!(!cluster.run_ok(&["nodes", "token", "--list"]).contains("in "));
    let home = cluster.dir().with_extension("joiner");
    let joins = ["node", "--join", cluster.base(1), "--token", join_token.trim()];
    let ports = ["--http", "127.0.0.1:0", "--quic", "127.0.0.1:0", "--data-dir"];
    let home_text = home.to_str().expect("UTF-8");
    let output = cluster.faasm(&[&joins[..], &ports, &[home_text]].concat());
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains("invalidates all join tokens"), "{error}");
    for left in [old, home] {
        let _gone = std::fs::remove_file(&left).or_else(|_| std::fs::remove_dir_all(&left));
    }
}
