//! The views of one call: its tree on a timeline, the traffic of a job, its log.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::ops::Range;
use std::time::Duration;

use faasm_api::monitor::{MatrixView, SpanView, SpansView};
use faasm_types::id::CallId;
use faasm_util::plural::counted;

use super::frame::LineStyle::{Failed, Heading, Plain};
use super::frame::{TopFrame, span_end, span_status};
use crate::client::ClusterClient;
use crate::exit::CliResult;
use crate::out::table::{micros, size};

/// The width of a timeline row, excluding the name and the bar.
const FIXED_COLUMNS: usize = 36;
/// Deeper calls are indented no further.
const MAX_INDENT: usize = 16;
/// The width of a matrix cell that shows a number.
const CELL_WIDTH: usize = 9;
/// From no traffic to the maximum, for cells that are too narrow for a number.
const SHADES: [char; 5] = ['·', '░', '▒', '▓', '█'];
/// How long the log of a running call is read for one frame.
const LOG_READ_TIMEOUT: Duration = Duration::from_secs(1);
/// Past 16 MiB, a job's log goes only to its fastest reader, which must remain `faasm mpirun`.
const MAX_LOG_BYTES: u64 = 8 << 20;
/// The number of trailing log lines that are shown.
const LOG_LINES: usize = 1000;

/// Renders the call tree that contains `call`.
pub fn tree(
    frame: &mut TopFrame,
    client: &ClusterClient,
    call: CallId,
    width: usize,
) -> CliResult<()> {
    let view: SpansView = client.call_tree(call)?;
    let title = format!("{call}: {} of {}", view.spans.len(), counted(view.total, "call"));
    frame.line(Heading, &title);
    if !view.silent.is_empty() {
        frame.line(Failed, &format!("No response from {}.", view.silent.join(", ")));
    }
    let id = call.to_string();
    let span = view.spans.iter().rfind(|span| span.call == id);
    if let Some(error) = span.and_then(|span| span.error.as_ref()) {
        frame.line(Failed, &error.detail);
    }
    frame.line(Plain, "");
    timeline(frame, &view, width);
    if let Some(traffic) = &view.traffic {
        matrix(frame, traffic, width);
    }
    Ok(())
}

fn timeline(frame: &mut TopFrame, view: &SpansView, width: usize) {
    let from = view.spans.iter().map(|span| span.times.accepted_us).min().unwrap_or(0);
    let to = view.spans.iter().map(|span| span_end(span, view.now_us)).max().unwrap_or(0);
    let names = view.spans.iter().map(|span| name(span).len()).max().unwrap_or(0);
    let columns = width.saturating_sub(names + FIXED_COLUMNS).max(10);
    let rows = depth_first(&view.spans).into_iter().map(|span| {
        let (status, style) = span_status(span);
        let time = span.times.accepted_us..span_end(span, view.now_us);
        let duration = micros(time.end - time.start);
        let cells = [name(span), span.node.clone(), status, duration, bar(time, from..to, columns)];
        (cells, style, span.call.as_str())
    });
    let axis = format!("0{:>rest$}", micros(to - from), rest = columns - 1);
    frame.table(["CALL", "NODE", "STATUS", "TIME", &axis], rows, "No spans.");
}

fn name(span: &SpanView) -> String {
    let name = span.rank.map_or_else(|| span.function.clone(), |rank| format!("rank {rank}"));
    " ".repeat((span.depth as usize).min(MAX_INDENT)) + &name
}

/// Orders each call before its children. Calls whose parent is missing count as roots.
fn depth_first(spans: &[SpanView]) -> Vec<&SpanView> {
    let known: BTreeSet<_> = spans.iter().map(|span| &span.call).collect();
    let mut sorted: Vec<_> = spans.iter().collect();
    sorted.sort_by_key(|span| span.rank);
    let mut children = BTreeMap::<_, Vec<_>>::new();
    for span in sorted.into_iter().rev() {
        let parent = span.parent.as_ref().filter(|parent| known.contains(parent));
        children.entry(parent).or_default().push(span);
    }
    let mut next = children.remove(&None).unwrap_or_default();
    let mut ordered = Vec::new();
    while let Some(span) = next.pop() {
        ordered.push(span);
        next.extend(children.remove(&Some(&span.call)).unwrap_or_default());
    }
    ordered
}

/// Draws `part` as a bar within `whole`, at least one column wide.
fn bar(part: Range<u64>, whole: Range<u64>, columns: usize) -> String {
    let length = (whole.end - whole.start).max(1) as f64;
    let column = |at: u64| ((at - whole.start) as f64 / length * columns as f64).round() as usize;
    let first = column(part.start).min(columns - 1);
    " ".repeat(first) + &"━".repeat((column(part.end) - first).max(1))
}

fn matrix(frame: &mut TopFrame, traffic: &MatrixView, width: usize) {
    let sent: BTreeMap<_, _> =
        traffic.cells.iter().map(|cell| ((cell.from, cell.to), cell.bytes)).collect();
    let max_bytes = sent.values().copied().max().unwrap_or(0).max(1);
    let ranks: Vec<u64> =
        (0..traffic.ranks.into()).step_by(traffic.group.max(1) as usize).collect();
    let shows_numbers = (ranks.len() + 1) * CELL_WIDTH <= width;
    let heading = match shows_numbers {
        true => ranks.iter().map(|to| format!("{to:>CELL_WIDTH$}")).collect::<Vec<_>>().concat(),
        false => format!("receivers in the same order; █ is {}", size(max_bytes)),
    };
    frame.line(Heading, &format!("FROM\\TO {heading}"));
    for &from in &ranks {
        let cells = ranks.iter().map(|&to| match (sent.get(&(from, to)), shows_numbers) {
            (Some(&bytes), true) => format!("{:>CELL_WIDTH$}", size(bytes)),
            (None, true) => format!("{:>CELL_WIDTH$}", SHADES[0]),
            (Some(&bytes), false) => SHADES[1 + (bytes * 3 / max_bytes) as usize].to_string(),
            (None, false) => SHADES[0].to_string(),
        });
        frame.line(Plain, &format!("{from:>7} {}", cells.collect::<String>()));
    }
}

/// Renders the tail of a call's log.
pub fn log(frame: &mut TopFrame, client: &ClusterClient, call: CallId) -> CliResult<()> {
    let log = client.follow_log(&call.to_string(), LOG_READ_TIMEOUT)?;
    let mut bytes = Vec::new();
    // The log of a running call has no end, so the read times out; the data received until then is
    // kept.
    let is_complete = log.take(MAX_LOG_BYTES).read_to_end(&mut bytes).is_ok();
    let text = String::from_utf8_lossy(&bytes);
    let last: Vec<_> = text.lines().rev().take(LOG_LINES).collect();
    for line in last.into_iter().rev() {
        frame.line(Plain, &console::strip_ansi_codes(line));
    }
    let state = match is_complete {
        true if bytes.len() as u64 == MAX_LOG_BYTES => "Use `faasm logs` for the rest of",
        true => "End of",
        false => "Following",
    };
    frame.line(Heading, &format!("{state} the log of {call}"));
    Ok(())
}
