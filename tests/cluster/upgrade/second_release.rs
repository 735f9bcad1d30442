//! The contents of `v2.tar.xz`: files, secrets, modules with threads, libraries and MPI, durable
//! calls, an idempotency key and a schedule.

use std::os::unix::fs::MetadataExt;

use faasm::api::calls::{CallView, SchedulesView};
use faasm::api::files::{FileView, FilesView};
use faasm::api::users::UsersView;
use faasm_testkit::processes::Processes;
use faasm_testkit::users::User;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use jiff::{SignedDuration, Timestamp};

use super::archive::UpgradedCluster;
use super::{NODES, assert_retention, get, user};

const ARCHIVE: &str = "v2.tar.xz";
const CAROL: &str = "faasm_a8b00e69304d0297a2f51cb7c312d96ec7983ba39702339b545208bc2a84ead5";
const SUCCEEDED: &str = "cc393e8f3442cabac0183db54675b0a5";
const RETURNED_7: &str = "55fee557c686d66185021cd0aac7cc78";
const QUEUED: &str = "e45c3e35d4a13d392e6055b6bd86b82a";
/// The calls' function keeps their records for 3,650 days, until shortly after this time.
const CALLS_EXPIRE: &str = "2036-12-23T00:00:00Z";

fn assert_user(carol: &User<'_>, node: usize) {
    let users = carol.cluster.admin().request(node, "GET /v1/users", b"").json::<UsersView>().users;
    let user = users.iter().find(|user| user.user == "carol").expect("carol should exist");
    assert_eq!(user.quotas.functions, 20);
    assert_eq!(user.network, Some(vec!["*.example.org:443".to_owned()]));
}

fn sampler_runs(carol: &User<'_>, node: usize) {
    // Threads, a file behind a link, a value, a variable and a secret.
    let sampled = carol.invoke(node, "sampler", &format!("node={node}"), b"");
    assert_eq!(sampled.text(), "144|a note|hello|fast|opensesame");
}

/// The secret was stored in plain text.
fn secret_is_erased(cluster: &Processes) {
    wait_for("no file has the secret", WAIT_TIMEOUT, || {
        crate::secrets::files_containing(cluster.dir(), "opensesame").is_empty().then_some(())
    });
}

fn assert_files(carol: &User<'_>, node: usize) {
    let line = |path: &str| format!("GET /v1/files/carol/{path}");
    let info =
        |path: &str| carol.request(node, &line(&format!("{path}?info")), b"").json::<FileView>();
    let list = |path: &str| carol.request(node, &line(path), b"").json::<FilesView>().files;
    for path in ["data/note.txt", "data/link.txt", "moved.txt"] {
        assert_eq!(get(carol, node, &line(path)), b"a note", "{path}");
    }
    assert_eq!(info("data/note.txt").modified, "2020-01-02T03:04:05.000000000Z");
    let link = list("data").into_iter().find(|file| file.name == "link.txt");
    assert_eq!(link.and_then(|link| link.target).as_deref(), Some("note.txt"));
    assert_eq!(info("data/sub/run.sh").mode, "0755");
    let large = get(carol, node, &line("data/sub/large%20%C3%BC.bin"));
    assert!(large == vec![b'y'; 3_000_000], "{} bytes", large.len());
    assert_eq!((&*info("data/empty").kind, list("data/empty").len()), ("folder", 0));
    for path in ["old.txt", "gone.txt"] {
        assert_eq!(carol.request(node, &line(path), b"").status, 404, "{path}");
    }
}

fn assert_calls(carol: &User<'_>, node: usize) {
    let record = |call: &str, query: &str| {
        carol.request(node, &format!("GET /v1/calls/{call}{query}"), b"").json::<CallView>()
    };
    let output = |call: &str| get(carol, node, &format!("GET /v1/calls/{call}/output"));
    assert_eq!(output(SUCCEEDED), b"kept output");
    assert_eq!(record(RETURNED_7, "").result, Some(7));

    // It becomes due at some time of this day, and may be in any phase until the day is over.
    let due: Timestamp = "2027-12-21T00:00:00Z".parse().unwrap();
    let queued = record(QUEUED, "");
    assert_eq!((&*queued.function, &queued.error), ("carol/sampler", &None));
    if Timestamp::now() < due {
        assert_eq!(queued.phase, "queued");
    } else if Timestamp::now() > due + SignedDuration::from_hours(24) {
        assert_eq!(record(QUEUED, "?wait=20s").result, Some(0));
        assert_eq!(output(QUEUED), b"later");
    }

    let line = "POST /v1/functions/carol/sampler/invoke?arg=echo";
    let repeated = carol.request_with(node, line, b"second", &[("idempotency-key", "order-1")]);
    assert_eq!(repeated.text(), "first");
}

fn assert_schedule(carol: &User<'_>, node: usize) {
    let schedules = carol.request(node, "GET /v1/schedules", b"").json::<SchedulesView>().schedules;
    let found: Vec<_> = schedules.iter().map(|it| [&*it.schedule, &*it.cron, &*it.zone]).collect();
    assert_eq!(found, [["carol/yearly", "0 3 29 2 *", "Europe/Berlin"]]);
}

#[test]
fn stored_data_is_intact_and_survives_a_restart() {
    let cluster = UpgradedCluster::start(ARCHIVE);
    let carol = user(&cluster, "carol", CAROL);
    let all_is_there = |node| {
        assert_user(&carol, node);
        sampler_runs(&carol, node);
        assert_files(&carol, node);
        assert_schedule(&carol, node);
        assert_retention((&carol, node), SUCCEEDED, CALLS_EXPIRE, || assert_calls(&carol, node));
    };
    NODES.for_each(all_is_there);
    secret_is_erased(&cluster);

    assert!(carol.request(1, "PUT /v1/files/carol/data/new.txt", b"of this build").status < 300);
    cluster.run_ok(&["cluster", "down"]);
    cluster.restart();
    all_is_there(2);
    assert_eq!(get(&carol, 3, "GET /v1/files/carol/data/new.txt"), b"of this build");
    // That release left its directories readable by everybody.
    for dir in ["", "n1", "n2", "n3"] {
        assert_eq!(cluster.dir().join(dir).metadata().unwrap().mode() & 0o777, 0o700, "{dir}");
    }
}

/// A long test: `filters` contains a whole libc, and `collectives` is a benchmark.
#[test]
fn programs_with_libraries_and_mpi_run_without_a_rebuild() {
    let cluster = UpgradedCluster::start(ARCHIVE);
    assert_eq!(
        cluster.run_ok(&["invoke", "carol/filters", "--input", "abc", "--", "upper"]),
        "ABC"
    );
    let printed = cluster.run_ok(&["mpirun", "-n", "4", "carol/collectives"]);
    assert!(printed.contains("ranks 4"), "{printed}");
}
