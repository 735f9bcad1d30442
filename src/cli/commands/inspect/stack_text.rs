//! Formats stacks for a terminal. Pure.

use std::collections::{BTreeMap, BTreeSet};

use faasm_api::stacks::{StackFrameView, StackGroupView, StackThreadView, StacksView};
use faasm_util::plural::counted;
use faasm_wire::inspection::FAILED;

use super::one_line;

/// The most calls, and the most distinct waits, that a group lists. `--json` has all.
const MAX_LISTED_CALLS: usize = 3;
const MAX_LISTED_WAITS: usize = 16;

pub fn render(view: &StacksView) -> String {
    let mut blocks: Vec<String> = view.groups.iter().map(render_group).collect();
    if view.omitted > 0 {
        blocks.push(format!("{} more threads are omitted.\n", view.omitted));
    }
    blocks.join("\n")
}

fn render_group(group: &StackGroupView) -> String {
    let threads: Vec<_> = group.threads.iter().collect();
    let nodes: BTreeSet<_> = threads.iter().map(|it| (it.node.len(), it.node.as_str())).collect();
    let nodes: Vec<_> = nodes.into_iter().map(|(_, node)| node).collect();
    let note = if group.ended && group.activity != FAILED { ", when aborted" } else { "" };
    let mut lines = vec![format!(
        "{} of {} on {}: {}{note}",
        name_threads(&threads),
        group.function,
        nodes.join(", "),
        group.activity
    )];
    lines.extend(waits(&threads));
    let mut number = 0;
    for run in group.frames.chunk_by(|a, b| a == b) {
        lines.push(frame_line(number, &run[0]));
        if run.len() > 1 {
            lines.push(format!(
                "  ... the last frame repeats {}",
                counted(run.len() - 1, "more time")
            ));
        }
        number += run.len();
    }
    lines.iter().map(|line| one_line(line) + "\n").collect()
}

fn frame_line(number: usize, frame: &StackFrameView) -> String {
    let location = frame.location().map(|it| format!(" at {it}")).unwrap_or_default();
    let note = if frame.is_inlined() { " (inlined)" } else { "" };
    format!("  #{number} {}{location}{note}", frame.function)
}

/// One line for each distinct wait, with the threads that it applies to.
fn waits(threads: &[&StackThreadView]) -> Vec<String> {
    let mut by_detail: BTreeMap<&str, Vec<&StackThreadView>> = BTreeMap::new();
    for thread in threads {
        if let Some(detail) = &thread.detail {
            by_detail.entry(detail).or_default().push(thread);
        }
    }
    let mut waits = Vec::from_iter(by_detail);
    waits.sort_by_key(|(_, waiting)| waiting[0]);
    let describe = |(detail, waiting): &(&str, Vec<&StackThreadView>)| {
        format!("  {}: {detail}", name_threads(waiting))
    };
    let mut lines: Vec<String> = waits.iter().take(MAX_LISTED_WAITS).map(describe).collect();
    if waits.len() > MAX_LISTED_WAITS {
        lines.push(format!("  ... {} more; see --json", waits.len() - MAX_LISTED_WAITS));
    }
    lines
}

/// Such as `ranks 0-62`, `call 8f14…` or `threads 1-3 of rank 2`.
fn name_threads(threads: &[&StackThreadView]) -> String {
    let ranks: BTreeSet<u32> = threads.iter().filter_map(|it| it.rank).collect();
    let calls: BTreeSet<&str> = threads.iter().map(|it| it.call.as_str()).collect();
    let owners = if ranks.len() == calls.len() {
        numbered("rank", &ranks)
    } else {
        let listed: Vec<_> = calls.iter().copied().take(MAX_LISTED_CALLS).collect();
        match calls.len() {
            1 => format!("call {}", listed[0]),
            count if count <= MAX_LISTED_CALLS => format!("calls {}", listed.join(", ")),
            count => format!("{count} calls (such as {})", listed[0]),
        }
    };
    let ids: BTreeSet<u32> = threads.iter().filter_map(|it| it.thread).collect();
    if ids.is_empty() {
        owners
    } else if ids.len() * calls.len() == threads.len() {
        format!("{} of {owners}", numbered("thread", &ids))
    } else {
        format!("{} of {owners}", counted(threads.len(), "thread"))
    }
}

/// Such as `rank 3` or `ranks 0-2, 5`.
fn numbered(noun: &str, numbers: &BTreeSet<u32>) -> String {
    let numbers: Vec<u32> = numbers.iter().copied().collect();
    let ranges = numbers.chunk_by(|a, b| a + 1 == *b).map(|range| match range {
        [first, .., last] => format!("{first}-{last}"),
        _ => range[0].to_string(),
    });
    let plural = if numbers.len() == 1 { "" } else { "s" };
    format!("{noun}{plural} {}", ranges.collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranks_are_listed_as_ranges_with_their_peers() {
        let thread = |rank: u32| StackThreadView {
            rank: Some(rank),
            call: rank.to_string(),
            thread: None,
            node: format!("n{}", if rank < 2 { 10 } else { 9 }),
            detail: Some(format!("receiving from rank {}", if rank == 0 { 3 } else { 0 })),
        };
        let frame = StackFrameView {
            function: "main\x1b[2J".to_owned(),
            file: Some("a.c".to_owned()),
            line: Some(7),
            kind: "compiled".to_owned(),
        };
        let group = StackGroupView {
            function: "alice/f".to_owned(),
            activity: "blocked in MPI_Recv".to_owned(),
            ended: false,
            frames: vec![frame],
            threads: [0, 1, 2, 5].map(thread).to_vec(),
        };
        let expected = "ranks 0-2, 5 of alice/f on n9, n10: blocked in MPI_Recv\n  \
                        rank 0: receiving from rank 3\n  ranks 1-2, 5: receiving from rank 0\n  \
                        #0 main?[2J at a.c:7\n";
        assert_eq!(render_group(&group), expected);
    }
}
