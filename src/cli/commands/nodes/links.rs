//! `faasm nodes links`.

use std::collections::BTreeSet;

use faasm_api::links::LinkView;
use faasm_terminal::progress::Progress;
use faasm_types::id::NodeId;
use serde_json::json;

use crate::client::ClusterClient;
use crate::exit::{CliError, CliResult, ExitCodes};
use crate::out::table::{TextTable, micros, size};
use crate::{GlobalArgs, out};

/// Measures one link at a time, so that the measurements do not disturb each other.
pub fn run(globals: &GlobalArgs, from: Option<NodeId>, to: Option<NodeId>) -> CliResult<()> {
    if from.is_some() && from == to {
        return Err(CliError::usage("--from and --to must name different nodes"));
    }
    let client = ClusterClient::find(globals)?;
    let members: Vec<String> = client.nodes()?.nodes.into_iter().map(|it| it.node).collect();
    let select = |node: Option<NodeId>| node.map_or(members.clone(), |it| vec![it.to_string()]);
    let (mut links, mut failures) = (Vec::new(), Vec::new());
    for from in select(from) {
        for to in select(to).into_iter().filter(|to| *to != from) {
            let _progress = Progress::step(format!("Measuring the link from {from} to {to}"));
            match client.measure_link(&from, &to) {
                Ok(link) => links.push(link),
                Err(error) if error.is_transient() => {
                    failures.push(format!("{from} to {to}: {}", error.message));
                }
                // An older release does not have the route.
                Err(error) if error.message.contains("/measure not found") => {
                    let message = "the node runs a release that cannot measure links; upgrade it";
                    return Err(CliError::new(ExitCodes::Rejected, message));
                }
                Err(error) => return Err(error),
            }
        }
    }
    out::report(globals, &json!({ "links": links, "failures": failures }), describe(&links))?;
    if failures.is_empty() {
        return Ok(());
    }
    let message = format!("failed to measure these links:\n{}", failures.join("\n"));
    Err(CliError::new(ExitCodes::Unreachable, message))
}

fn describe(links: &[LinkView]) -> String {
    if links.is_empty() {
        return "No links were measured; a link needs two connected nodes".to_owned();
    }
    let headings = ["FROM", "TO", "RTT", "BANDWIDTH", "MTU", "LOSS", "EXECUTORS", "LIMIT"];
    let (mut table, mut notes) = (TextTable::new(&headings), BTreeSet::new());
    for link in links {
        let LinkView { from, to, mtu, executors, limit, advice, .. } = link;
        let bandwidth = format!("{}/s", size(link.bytes_per_second));
        let loss = format!("{:.2}%", link.loss * 100.0);
        table.row(&[from, to, &micros(link.rtt_us), &bandwidth, mtu, &loss, executors, limit]);
        notes.insert(format!("\n{limit}: {advice}"));
    }
    format!("{table}\n{}", String::from_iter(notes))
}
