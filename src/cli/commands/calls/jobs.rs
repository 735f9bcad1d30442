//! Formats MPI jobs: the placement of their ranks and the traffic between them.

use std::collections::BTreeMap;

use faasm_api::calls::{CallsView, JobView};

use crate::out::table::{TextTable, append_section, size};

/// Traffic between more ranks or nodes than this is shown as a list instead of a matrix.
const MAX_MATRIX_SIZE: usize = 16;

/// Adds the job's rows to `table`, and returns its formatted traffic.
pub fn add_job_rows(table: &mut TextTable, job: &JobView) -> String {
    let nodes: Vec<_> = job.nodes.iter().map(|on| format!("{}:{}", on.node, on.ranks)).collect();
    table.row(&[&"ranks", &format!("{} ({})", job.ranks, nodes.join(" "))]);
    if job.epoch > 0 {
        table.row(&[&"try", &(job.epoch + 1)]);
    }
    if !job.note.is_empty() {
        table.row(&[&"job", &job.note]);
    }
    format_traffic(job)
}

fn format_traffic(job: &JobView) -> String {
    let mut names: Vec<&String> = job.traffic.iter().flat_map(|row| [&row.from, &row.to]).collect();
    names.sort_by_key(|name| (name.len(), (*name).clone()));
    names.dedup();
    if names.is_empty() {
        return String::new();
    }
    if names.len() > MAX_MATRIX_SIZE {
        let mut table = TextTable::new(&["FROM", "TO", "MESSAGES", "BYTES"]);
        for row in &job.traffic {
            table.row(&[&row.from, &row.to, &row.messages, &size(row.bytes)]);
        }
        return table.to_string();
    }
    let headings: Vec<&str> =
        ["FROM \\ TO"].into_iter().chain(names.iter().map(|n| n.as_str())).collect();
    let mut table = TextTable::new(&headings);
    for from in &names {
        let cell = |to: &&String| {
            let row = job.traffic.iter().find(|row| row.from == **from && row.to == **to);
            row.map_or_else(|| "-".to_owned(), |r| format!("{}/{}", r.messages, size(r.bytes)))
        };
        table.row_from(std::iter::once((*from).clone()).chain(names.iter().map(cell)));
    }
    format!("messages/bytes\n{table}")
}

/// Formats the running jobs, with one row per job and node.
pub fn format_running(view: &CallsView) -> String {
    let mut table = TextTable::new(&["JOB", "NODE", "RANKS", "MESSAGES", "BYTES"]);
    let mut nodes: BTreeMap<(&str, &str), (u64, u64, u64)> = BTreeMap::new();
    for call in &view.calls {
        let Some(rank) = call.rank else { continue };
        let row = nodes.entry((&call.root, &call.node)).or_default();
        *row = (row.0 + 1, row.1 + rank.messages, row.2 + rank.bytes);
    }
    for ((job, node), (ranks, messages, bytes)) in &nodes {
        table.row(&[job, node, ranks, messages, &size(*bytes)]);
    }
    let notes =
        view.calls.iter().filter(|call| !call.note.is_empty() && call.wait_reason().is_none());
    let notes: Vec<String> = notes.map(|call| format!("{}: {}", call.call, call.note)).collect();
    let notes = notes.join("\n");
    if nodes.is_empty() { notes } else { append_section(table.to_string(), notes) }
}

#[cfg(test)]
mod tests {
    use faasm_api::calls::{RankView, RanksView, SummaryView, TrafficView};

    use super::*;

    #[test]
    fn traffic_of_a_small_job_is_a_matrix() {
        let row = |from: &str, to: &str| TrafficView {
            from: from.into(),
            to: to.into(),
            messages: 2,
            bytes: 2048,
        };
        let nodes = vec![RanksView { node: "n1".into(), ranks: 2 }];
        let mut job = JobView {
            ranks: 2,
            epoch: 1,
            note: "rank 1 failed".into(),
            nodes,
            traffic: vec![row("0", "1")],
            shares_cores: false,
        };
        let mut table = TextTable::without_headings();
        let text = add_job_rows(&mut table, &job);
        assert_eq!(
            text,
            "messages/bytes\nFROM \\ TO  0  1\n0          -  2/2.0KiB\n1          -  -"
        );
        assert_eq!(table.to_string(), "ranks  2 (n1:2)\ntry    2\njob    rank 1 failed");
        job.traffic = (0..40).map(|rank| row(&rank.to_string(), "0")).collect();
        assert_eq!(format_traffic(&job).lines().count(), 41);
    }

    #[test]
    fn ranks_are_summed_by_job_and_node() {
        let call = |node: &str, rank| SummaryView {
            call: format!("c{node}"),
            root: "ab".into(),
            function: "a/b".into(),
            node: node.into(),
            depth: 1,
            phase: "running".into(),
            since_us: 1,
            note: String::new(),
            rank,
            result: None,
            error: None,
            ended_ms: None,
            due_ms: None,
            http: None,
        };
        let rank = |rank| Some(RankView { rank, messages: 3, bytes: 10 });
        let mut job = call("n1", None);
        job.note = "3 ranks".into();
        let calls = vec![job, call("n1", rank(0)), call("n2", rank(1)), call("n1", rank(2))];
        let text = format_running(&CallsView { calls, next: None });
        let expected = "JOB  NODE  RANKS  MESSAGES  BYTES\nab   n1    2      6         20B\n\
                        ab   n2    1      3         10B\n\ncn1: 3 ranks";
        assert_eq!(text, expected);
    }
}
