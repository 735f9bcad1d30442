//! `faasm nodes replicas`.

use faasm_api::redundancy::ToleranceView;
use faasm_terminal::hint;
use serde::Serialize;

use crate::client::ClusterClient;
use crate::exit::CliResult;
use crate::{GlobalArgs, out};

#[derive(Serialize)]
struct ReplicasReport {
    replicas: u8,
    survives: Option<ToleranceView>,
    /// What the nodes have yet to copy or change.
    pending: Vec<String>,
}

pub fn show(globals: &GlobalArgs) -> CliResult<()> {
    let client = ClusterClient::find(globals)?;
    let replicas = client.replicas()?.replicas;
    let view = client.redundancy()?;
    let mut parts = vec![format!("The cluster is set to {replicas} replicas.")];
    if !view.pending.is_empty() {
        parts.push(format!("In progress: {}.", view.pending.join(", ")));
    }
    parts.extend(view.survives.as_ref().map(out::tolerance::describe));
    let report = ReplicasReport { replicas, survives: view.survives, pending: view.pending };
    out::report(globals, &report, parts.join("\n\n"))
}

pub fn set(globals: &GlobalArgs, count: u8) -> CliResult<()> {
    let view = ClusterClient::find(globals)?.set_replicas(count)?;
    let text = format!(
        "Set the number of replicas to {}. The nodes apply it in the background; `{}` shows the \
         progress.",
        view.replicas,
        hint::command("nodes replicas")
    );
    out::report(globals, &view, text)
}
