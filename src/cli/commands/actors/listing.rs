//! Lists and describes actors.

use faasm_api::actors::{ActorView, ActorsView};
use faasm_types::id::{FunctionKey, Name};

use crate::client::ClusterClient;
use crate::exit::CliResult;
use crate::out;
use crate::out::table::{TextTable, or_dash, size, utc_time};

pub fn list(
    client: &ClusterClient,
    user: Option<&Name>,
    function: Option<&FunctionKey>,
) -> CliResult<Vec<ActorView>> {
    let ActorsView { mut actors, mut damaged, mut next } = client.actors(user, function, None)?;
    while let Some(after) = next {
        let page = client.actors(user, function, Some(&after))?;
        actors.extend(page.actors);
        damaged.extend(page.damaged);
        next = page.next;
    }
    for actor in damaged {
        let actor = actor.replace(char::is_control, " ");
        out::note(format_args!("faasm: warning: actor {actor} is damaged, and is not listed"));
    }
    if let Some(function) = function.filter(|_| actors.is_empty()) {
        // Reports a misspelled name.
        client.function(function)?;
    }
    Ok(actors)
}

pub fn table(actors: &[ActorView]) -> TextTable {
    let mut table = TextTable::new(&[
        "FUNCTION", "KEY", "MODE", "STATUS", "NODE", "STORED", "VERSION", "FAILED",
    ]);
    for actor in actors {
        let ActorView { function, key, mode, status, failed_messages, .. } = actor;
        let (node, stored) = (or_dash(actor.node.as_ref()), size(actor.stored_bytes));
        table.row(&[function, key, mode, status, &node, &stored, &version(actor), failed_messages]);
    }
    table
}

pub fn description(actor: &ActorView) -> TextTable {
    let mut table = TextTable::without_headings();
    table.row(&[&"function", &actor.function]);
    table.row(&[&"key", &actor.key]);
    table.row(&[&"mode", &actor.mode]);
    table.row(&[&"status", &actor.status]);
    table.row(&[&"node", &or_dash(actor.node.as_ref())]);
    table.row(&[&"version", &version(actor)]);
    table.row(&[&"generation", &actor.generation]);
    table.row(&[&"stored", &size(actor.stored_bytes)]);
    if let Some(pending) = actor.pending {
        table.row(&[&"alarm", &or_dash(pending.alarm_ms.map(utc_time))]);
        table.row(&[&"mailbox", &pending.mailbox]);
        table.row(&[&"outbox", &pending.outbox]);
        table.row(&[&"retrying", &pending.retrying]);
    }
    table.row(&[&"failed messages", &actor.failed_messages]);
    table
}

fn version(actor: &ActorView) -> String {
    format!("{}{}", actor.version_number, if actor.outdated { " (outdated)" } else { "" })
}
