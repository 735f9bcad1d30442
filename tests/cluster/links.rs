//! `faasm nodes links`.

use faasm::api::links::LinkView;
use faasm_testkit::processes::Processes;

#[test]
fn a_link_is_measured_through_any_node_and_a_broken_one_is_reported() {
    let cluster = Processes::with_options(3, "net.executors = 2");
    let link: LinkView = cluster.request(1, "POST /v1/nodes/n2/measure?to=n3", b"").json();
    assert_eq!((&*link.from, &*link.to, link.executors), ("n2", "n3", 2));
    assert!(link.rtt_us > 0 && link.bytes_per_second > 0 && link.mtu > 1200, "{link:?}");
    assert_ne!(link.limit, "unknown");
    for (query, status) in [("", 400), ("?to=n2", 400), ("?to=n9", 404)] {
        let line = format!("POST /v1/nodes/n2/measure{query}");
        assert_eq!(cluster.request(1, &line, b"").status, status, "{line}");
    }
    let same = cluster.try_run(1, &["nodes", "links", "--from", "n1", "--to", "n1"]);
    assert!(same.unwrap_err().1.contains("different nodes"));

    cluster.kill(3);
    let output = cluster.faasm(&["nodes", "links", "--from", "n1"]);
    let [table, error] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    assert!(table.contains("\nn1    n2  "), "{table}");
    assert!(error.contains("n1 to n3: "), "{error}");
    assert_eq!(output.status.code(), Some(121));
}
