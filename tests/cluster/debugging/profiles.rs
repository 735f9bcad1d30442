//! `faasm profile`, `--profile`, the map for `perf`, and the CPU clock.

use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use faasm_testkit::guests::guest;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::wait_until;
use rustix::process::{Pid, Signal};

use super::{DebugSession, assert_contains, marked};

/// The share in the first column of the table's row that ends with `label`.
#[track_caller]
pub(super) fn share(table: &str, label: &str) -> f64 {
    let row = table.lines().find(|row| row.ends_with(&format!("  {label}")));
    let (percent, _) = row
        .and_then(|row| row.split_once('%'))
        .unwrap_or_else(|| panic!("no row for {label}:\n{table}"));
    percent.trim().parse::<f64>().unwrap() / 100.0
}

fn upload_busy(session: &DebugSession, options: &str) {
    session.run_ok(&format!("cc -O2 {options} busy.c -o busy.wasm"));
    session.run_ok("upload busy busy.wasm --output stdout");
}

/// The program measures its own shares with its CPU clock.
#[test]
fn a_whole_run_is_divided_as_the_program_measures_it_with_waits_apart() {
    let session = DebugSession::new(1);
    let printed = session.run_ok("run --profile --output stdout busy.c -- 2000");
    let measured: f64 = printed.stdout.trim().parse().unwrap();
    let table = &printed.stderr;
    assert!((share(table, "scramble") + share(table, "loop_alone")) > 0.85, "{table}");
    assert!((share(table, "loop_alone") - (1.0 - measured)).abs() < 0.12, "{measured}: {table}");
    assert!(share(table, &format!("{} in loop_alone", marked("busy.c", "loop"))) > 0.1, "{table}");
    assert!(
        share(table, &format!("usleep < main ({})", marked("busy.c", "sleep"))) > 0.9,
        "{table}"
    );

    let folded = std::fs::read_to_string(session.path("faasm-profile.folded")).unwrap();
    let microseconds = |kind: &str| {
        let lines = folded.lines().filter(|line| line.starts_with(kind));
        lines.map(|line| line.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap()).sum::<u64>()
    };
    assert!((1_700_000..2_400_000).contains(&microseconds("[running];admin/busy")), "{folded}");
    assert!((950_000..3_000_000).contains(&microseconds("[waiting];admin/busy")), "{folded}");
    let has_wrong_caller =
        |line: &&str| line.contains(";scramble ") && !line.contains(";main;call_leaves;scramble ");
    assert!(
        folded.lines().filter(has_wrong_caller).all(|line| line.contains(";main;scramble ")),
        "{folded}"
    );
    assert_contains(
        &std::fs::read_to_string(session.path("faasm-profile.svg")).unwrap(),
        ">scramble</text>",
    );
}

#[test]
fn a_running_call_is_sampled_on_another_node_without_debug_information() {
    let session = DebugSession::new(2);
    upload_busy(&session, "-pthread");
    let call = session.run_ok("invoke --async --node n2 busy -- 200000").stdout.trim().to_owned();
    session.wait_for_stack(&call, &["running"]);
    let cluster = session.cluster.base(1);
    let table =
        session.run_ok(&format!("--cluster {cluster} profile {call} --duration 2s -o live")).stdout;
    assert!(share(&table, "scramble") > share(&table, "loop_alone"), "{table}");
    assert!(session.path("live.svg").exists() && session.path("live.folded").exists());
    session.run_ok(&format!("cancel {call}"));
    wait_until("the call has completed", || {
        session.run(&format!("profile {call} -d 1ms")).code == 122
    });
}

#[test]
fn a_functions_name_covers_its_short_calls() {
    let session = DebugSession::new(1);
    upload_busy(&session, "-g");
    let is_done = AtomicBool::new(false);
    let printed = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                session.cluster.request(1, "POST /v1/functions/admin/busy/invoke?arg=0.1", b"");
            }
        });
        let printed = session.run("profile busy --duration 3s");
        is_done.store(true, Ordering::Relaxed);
        printed
    });
    assert!(share(&printed.stdout, "scramble") > 0.3, "{printed:?}");
}

#[test]
fn a_job_is_profiled_on_all_nodes_even_if_it_times_out() {
    let session = DebugSession::new(2);
    session.run_ok("mpicc -g -O2 ranks.c -o ranks.wasm");
    session.run_ok("upload ranks ranks.wasm");
    let printed = session.run("mpirun -n 5 --map-by node --timeout 4s --profile=job ranks hang");
    assert_eq!(printed.code, 124, "{printed:?}");
    let site = |function: &str, mark| {
        share(&printed.stderr, &format!("{function} < exchange ({})", marked("ranks.c", mark)))
    };
    let shares =
        [site("MPI_Recv", "receive"), site("MPI_Waitall", "wait"), site("MPI_Barrier", "barrier")];
    let expected = [0.25, 0.25, 0.5];
    assert!(shares.iter().zip(expected).all(|(share, it)| (share - it).abs() < 0.1), "{printed:?}");
    assert!(share(&printed.stderr, "exchange") > 0.8, "{printed:?}");
    assert!(session.path("job.svg").exists());
}

#[test]
fn a_profile_with_a_bad_path_fails_before_the_call_starts() {
    let session = DebugSession::new(1);
    session.run_ok(&format!("upload echo {}", guest("echo").display()));
    let printed = session.run("invoke echo --input x --profile=missing/profile");
    assert_eq!((printed.code, printed.stdout.as_str()), (125, ""), "{printed:?}");
}

#[test]
fn a_setting_writes_the_map_for_perf() {
    let session = DebugSession::on(Processes::with_options(1, "[function]\nperf_map = true\n"));
    upload_busy(&session, "-g");
    session.run_ok("invoke busy -- 1");
    let path = format!("/tmp/perf-{}.map", session.cluster.pid(1).as_raw_nonzero());
    let map = std::fs::read_to_string(&path).unwrap();
    std::fs::remove_file(path).unwrap();
    assert!(
        map.lines().any(|line| line.starts_with("0x") && line.ends_with("loop_alone")),
        "{map}"
    );
}

/// A stopped node stands for a machine whose other processes take the cores.
#[test]
fn the_cpu_clock_does_not_exceed_what_linux_has_charged_to_the_node() {
    let session = DebugSession::new(1);
    session.run_ok("cc -O2 clock.c -o clock.wasm");
    session.run_ok("upload clock clock.wasm --output stdout");
    session.run_ok("invoke clock -- 0");
    let node_ms = || {
        let stat = std::fs::read_to_string(format!(
            "/proc/{}/stat",
            session.cluster.pid(1).as_raw_nonzero()
        ))
        .unwrap();
        let times = stat.rsplit_once(") ").unwrap().1.split(' ').skip(11).take(2);
        times
            .map(|ticks| {
                ticks.parse::<u64>().unwrap() * 1000 / rustix::param::clock_ticks_per_second()
            })
            .sum::<u64>()
    };
    let before = node_ms();
    let mut call =
        session.command("invoke --quiet clock -- 2").stdout(Stdio::piped()).spawn().unwrap();
    while call.try_wait().unwrap().is_none() {
        let frozen = session.cluster.freeze(1);
        std::thread::sleep(Duration::from_millis(100));
        drop(frozen);
        std::thread::sleep(Duration::from_millis(50));
    }
    let guest_ms: u64 =
        String::from_utf8(call.wait_with_output().unwrap().stdout).unwrap().trim().parse().unwrap();
    let charged_ms = node_ms() - before;
    assert!(
        (charged_ms / 4..=charged_ms + 50).contains(&guest_ms),
        "{guest_ms} of {charged_ms} ms"
    );
}

#[test]
fn an_interrupted_run_still_writes_its_profile() {
    let session = DebugSession::new(1);
    session.run_ok("cc -O2 busy.c -o busy.wasm");
    session.run_ok("upload busy busy.wasm");
    let mut invoke = session.command("invoke busy --profile -- 60000");
    let invoke = invoke.stderr(Stdio::piped()).spawn().unwrap();
    session.wait_for_stack("busy", &["running", "main"]);
    session.run_ok("profile busy --duration 300ms --output earlier");
    rustix::process::kill_process(Pid::from_child(&invoke), Signal::INT).unwrap();
    let output = invoke.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(130), "{output:?}");
    assert_contains(&String::from_utf8_lossy(&output.stderr), "scramble");
    assert!(session.path("faasm-profile.svg").exists());
}
