//! Wait reasons and the demand for cores and memory, wherever they are shown.

use faasm::api::monitor::ClusterUsageView;
use faasm::api::resources::DemandView;
use faasm_testkit::fanout::Fanout;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use serde_json::Value;

use super::browser::Browser;
use super::page::fits_a_phone;

const RESERVED_BYTES: u64 = 8 << 20;

/// Two nodes of one worker, each reserved by a sleeping call, and a third call that waits on n1.
struct BusyCluster {
    cluster: Processes,
    holders: [String; 2],
    queued: String,
}

impl BusyCluster {
    fn start() -> Self {
        let cluster = Processes::with_options(2, "[function]\nworkers = 1\n");
        cluster.must_upload(1, "sleep", &format!("cpus=1&reserve_memory={RESERVED_BYTES}"));
        let holders = [1, 2].map(|node| {
            let call = cluster.submit(1, "sleep", &format!("node={node}&arg=600000"), b"");
            wait_for("the call to hold a core", WAIT_TIMEOUT, || {
                (demand(&cluster).cores_used == f64::from(node)).then_some(call.clone())
            })
        });
        let queued = cluster.submit(1, "sleep", "cpus=0.5&arg=0", b"");
        Self { cluster, holders, queued }
    }
}

fn demand(cluster: &Processes) -> DemandView {
    cluster.request(2, "GET /v1/nodes/demand", b"").json()
}

#[test]
fn a_queued_call_has_a_wait_reason_and_is_unmet_demand() {
    let BusyCluster { cluster, holders, queued } = BusyCluster::start();
    let view = wait_for("the unmet demand", WAIT_TIMEOUT, || {
        let view = demand(&cluster);
        (view.unmet.calls == 1 && view.memory_used >= 2 * RESERVED_BYTES).then_some(view)
    });
    assert_eq!((view.nodes, view.cores, view.unmet.cores), (2, 2, 0.5));
    assert_eq!((view.waiting["cores"], view.unmet.memory), (1, RESERVED_BYTES));
    assert!(view.memory > view.memory_used && view.silent.is_empty(), "{view:?}");
    wait_for("the gauge", WAIT_TIMEOUT, || {
        (cluster.metric(1, "faasm_scheduler_unmet_cores", "") == Some(0.5)).then_some(())
    });
    for (command, expected) in [
        (&["ps"][..], "waiting for 0.5 cores"),
        (&["ps", "--function", "alice/sleep"], "waiting for 0.5 cores"),
        (&["ps", "--all"], "queued"),
        (&["status", &queued], "waiting for 0.5 cores"),
        (&["top"], "waiting for 0.5 cores"),
        (&["nodes"], "1 for cores"),
    ] {
        wait_for(&format!("{command:?} to show `{expected}`"), WAIT_TIMEOUT, || {
            cluster.try_run(2, command).unwrap().contains(expected).then_some(())
        });
    }
    let usage: ClusterUsageView = cluster.request(1, "GET /v1/nodes/usage", b"").json();
    assert_eq!(
        usage.features,
        ["reservations", "objects", "actors", "graceful-cancellation", "session-actors"]
    );
    let history = &usage.nodes[0].resources.as_ref().expect("n1 should respond").cores_history;
    assert!(history.len() > 1 && history.ends_with(&[1.0]), "{history:?}");

    cluster.run_ok(&["cancel", &holders[1]]);
    let record = cluster.record(1, &queued, "20s");
    assert_eq!((record.result, record.wait_reason), (Some(0), None));
    wait_for("the demand to be met", WAIT_TIMEOUT, || {
        (demand(&cluster).unmet.calls == 0).then_some(())
    });
    cluster.kill(1);
    let view = demand(&cluster);
    assert_eq!(view.silent, ["n1"]);
}

#[test]
fn the_page_shows_reservations_and_wait_reasons() {
    let Some(browser) = Browser::start() else { return };
    let BusyCluster { cluster, queued, .. } = BusyCluster::start();
    browser.open(cluster.base(2));
    browser.expect(2, ".gauge:has(.curve)", "Cores for calls1 of 1");
    browser.expect(2, ".gauge:has(.curve)", "Memory for calls");
    browser.expect(1, ".reasons", "1 waiting for cores");
    browser.expect(1, "tbody tr", "queued0.5 cores");
    fits_a_phone(&browser);
    browser.click(&format!("a[href$='{queued}']"));
    browser.expect(1, ".facts div", "Waiting for0.5 cores");

    Fanout::upload(cluster.base(1), "alice/fanout", "");
    let parent = cluster.submit(1, "fanout", "arg=count%3D2,cpus%3D1", b"");
    browser.open(&format!("{}/#/calls/{parent}", cluster.base(2)));
    browser.expect(1, ".facts div", "Children wait for1 core");
    assert_eq!(browser.errors(), Vec::<Value>::new());
}
