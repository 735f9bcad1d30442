//! Runs a program on a cluster, finds the first difference from Linux, and shrinks the program.

use std::fmt::Write;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::generate::Program;
use super::oracle::{Expectation, Oracle};
use super::schedule::Phase;
use super::session::{Launcher, Layout, NO_RESPONSE};

/// How long a failing program is shrunk.
const SHRINK_TIME: Duration = Duration::from_secs(45);
/// The most operations that are printed before a difference.
const PRINTED_LINES: usize = 80;

/// The first result of a cluster that differs from that of Linux.
pub struct Difference {
    /// How many phases had begun.
    phases: usize,
    actor: String,
    operation: String,
    linux: String,
    faasm: String,
}

impl Difference {
    /// The same for differences that probably have the same cause.
    pub fn kind(&self) -> String {
        let word = |text: &str| text.split(' ').next().unwrap_or_default().to_owned();
        format!("{}: {} / {}", word(&self.operation), word(&self.linux), word(&self.faasm))
    }

    pub fn describe(&self) -> String {
        let Self { actor, operation, linux, faasm, .. } = self;
        format!("{actor} `{operation}`\n    Linux: {linux}\n    faasm: {faasm}")
    }
}

/// Runs the phases as guests in a new directory, and then compares the final contents.
pub fn check(launcher: &Launcher, layout: &Layout, linux: &Expectation) -> Result<(), Difference> {
    static RUNS: AtomicU64 = AtomicU64::new(0);
    let directory = format!("run{}", RUNS.fetch_add(1, Ordering::Relaxed));
    let outside = |phases, operation: &str, linux: &str, faasm: String| {
        let (operation, linux) = (operation.to_owned(), linux.to_owned());
        Difference { phases, actor: "the test".to_owned(), operation, linux, faasm }
    };
    let session = launcher.guests(layout, &directory);
    let mut session = session.map_err(|error| outside(0, "start", "ok", error))?;
    for (index, phase) in linux.phases.iter().enumerate() {
        std::thread::sleep(Duration::from_millis(phase.pause));
        let responses = session.run(phase.lines.iter().map(|line| (line.actor, &line.op)));
        compare_phase(index, phase, &responses)?;
    }
    let all = linux.phases.len();
    let outputs: Result<Vec<Vec<u8>>, String> = session.exit().into_iter().collect();
    let outputs = outputs.map_err(|error| outside(all, "exit", "ok", error))?;
    let results = layout.is_job.then(|| unpack(&outputs[0]));
    let url = format!("/v1/files/{}/{directory}", launcher.user);
    for (index, (path, bytes)) in linux.files.iter().enumerate() {
        let found: Result<Vec<u8>, String> = if let Some(results) = &results {
            let file = results.path().join(&directory).join(path);
            std::fs::read(file).map_err(|error| format!("missing from the job's output: {error}"))
        } else {
            let node = 1 + (index + all) % super::NODES;
            let response = launcher.cluster.request(node, &format!("GET {url}/{path}"), b"");
            if response.status == 200 { Ok(response.body) } else { Err(response.text()) }
        };
        let found = match found {
            Ok(found) if found == *bytes => continue,
            Ok(found) => {
                let same = bytes.iter().zip(&found).take_while(|(a, b)| a == b).count();
                format!("ok with {} bytes, of which the first {same} are equal", found.len())
            }
            Err(error) => format!("error {error}"),
        };
        let expected = format!("ok with {} bytes", bytes.len());
        return Err(outside(all, &format!("download {path}"), &expected, found));
    }
    if !layout.is_job {
        let response = launcher.cluster.request(1, &format!("DELETE {url}?recursive"), b"");
        if response.status >= 300 {
            return Err(outside(all, "DELETE", "ok", response.text()));
        }
    }
    Ok(())
}

/// Extracts the files that a job wrote from its output, which is a tar archive after one line.
fn unpack(output: &[u8]) -> tempfile::TempDir {
    let directory = tempfile::tempdir().expect("a temporary directory should be created");
    if let Some(archive) = output.strip_prefix(b"faasm-files 1\n".as_slice()) {
        let file = directory.path().join("output.tar");
        std::fs::write(&file, archive).expect("the archive should be written");
        let mut tar = Command::new("tar");
        let tar = tar.arg("-xf").arg(&file).current_dir(directory.path()).output();
        let tar = tar.expect("tar should start");
        assert!(tar.status.success(), "{}", String::from_utf8_lossy(&tar.stderr));
    }
    directory
}

fn compare_phase(index: usize, phase: &Phase, responses: &[String]) -> Result<(), Difference> {
    let lines = || phase.lines.iter().zip(responses);
    let mut unmatched: Vec<_> = lines().map(|(line, _)| line.masked(&line.expected)).collect();
    let mut surplus = Vec::new();
    for (at, (line, response)) in lines().enumerate() {
        let response = line.masked(response);
        let matched = match phase.is_race {
            true => unmatched.iter().position(|expected| *expected == response),
            false => (unmatched[at] == response).then_some(at),
        };
        match matched {
            Some(at) => unmatched[at].clear(),
            None => surplus.push((line, response)),
        }
    }
    unmatched.retain(|expected| !expected.is_empty());
    let Some((line, faasm)) = surplus.into_iter().next() else { return Ok(()) };
    Err(Difference {
        phases: index + 1,
        actor: line.actor.to_string(),
        operation: line.op.to_string(),
        linux: unmatched.remove(0),
        faasm,
    })
}

/// Removes steps as long as the same kind of difference remains, as in delta debugging. Returns a
/// listing of the smallest program that was found.
pub fn shrink(launcher: &Launcher, program: Program, failure: (Expectation, Difference)) -> String {
    let Program { layout, mut steps } = program;
    let (mut smallest, deadline) = (failure, Instant::now() + SHRINK_TIME);
    // Each attempt to repeat a hang would take minutes.
    let mut chunk = if smallest.1.faasm == NO_RESPONSE { 0 } else { steps.len().div_ceil(2) };
    while chunk > 0 {
        let (mut end, before) = (steps.len(), steps.len());
        while end > 0 && Instant::now() < deadline {
            let start = end.saturating_sub(chunk);
            let mut oracle = Oracle::start(launcher, &layout);
            let mut candidate = [&steps[..start], &steps[end..]].concat();
            candidate.retain(|step| oracle.perform(step));
            let linux = oracle.finish();
            if let Err(difference) = check(launcher, &layout, &linux)
                && difference.kind() == smallest.1.kind()
            {
                (steps, smallest) = (candidate, (linux, difference));
            }
            end = start.min(steps.len());
        }
        chunk = if chunk == 1 && steps.len() < before { 1 } else { chunk / 2 };
    }
    listing(&layout, &smallest.0, &smallest.1)
}

fn listing(layout: &Layout, linux: &Expectation, difference: &Difference) -> String {
    let mut lines = Vec::new();
    for phase in &linux.phases[..difference.phases] {
        lines.push(match phase.pause {
            0 => "-- barrier".to_owned(),
            pause => format!("-- barrier, then {pause} ms idle"),
        });
        lines.extend(phase.lines.iter().map(|line| {
            format!("{} {:<44} {}", line.actor, line.op.to_string(), line.masked(&line.expected))
        }));
    }
    let omitted = lines.len().saturating_sub(PRINTED_LINES);
    let mut text = format!("  {layout:?}; {omitted} lines omitted\n");
    for line in &lines[omitted..] {
        writeln!(text, "    {line}").expect("a string can grow");
    }
    format!("{text}  {}", difference.describe())
}
