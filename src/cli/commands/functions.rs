//! `faasm functions` and `faasm delete`.

use clap::Args;
use faasm_api::calls::{FunctionView, FunctionsView};
use faasm_config::units::{format_millis, format_size};
use faasm_types::id::Name;

use crate::client::ClusterClient;
use crate::exit::{CliError, CliResult};
use crate::function::request::FunctionName;
use crate::out::table::{TextTable, append_section, or_dash, size};
use crate::{GlobalArgs, out};

/// Arguments of `faasm functions`.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  faasm functions alice")]
pub struct FunctionsArgs {
    /// List only this user's functions.
    user: Option<String>,
}

/// Arguments of `faasm delete`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm delete alice/hello
  faasm delete alice/counter --with-actors")]
pub struct DeleteArgs {
    /// Function to delete, with all its versions; NAME alone uses your own user.
    #[arg(value_name = "USER/NAME")]
    function: FunctionName,
    /// Also delete its actors, with their variables, alarms and failed messages.
    #[arg(long)]
    with_actors: bool,
}

pub fn list(globals: &GlobalArgs, args: &FunctionsArgs) -> CliResult<()> {
    let user = args.user.as_deref().map(Name::new).transpose();
    let user = user.map_err(CliError::usage)?;
    let functions = ClusterClient::find(globals)?.functions(user.as_ref())?;
    let text = append_section(table(&functions).to_string(), endpoints(&functions));
    let text = append_section(text, stored_sizes(&functions));
    let text = append_section(text, reservations(&functions));
    let text = append_section(text, actor_modes(&functions));
    out::report(globals, &functions, text)
}

pub fn delete(globals: &GlobalArgs, args: &DeleteArgs) -> CliResult<()> {
    let client = ClusterClient::find(globals)?;
    let deleted = client.delete_function(&args.function.key(&client)?, args.with_actors)?;
    for warning in &deleted.warnings {
        out::note(format_args!("faasm: warning: {warning}"));
    }
    out::report(globals, &deleted, format!("Deleted {}", deleted.deleted))
}

fn table(list: &FunctionsView) -> TextTable {
    let headings =
        ["FUNCTION", "VERSION", "SIZE", "MEMORY", "RUN TIME", "POLICY", "RETRIES", "PIN", "HASH"];
    let mut table = TextTable::new(&headings);
    for view in &list.functions {
        let pin = view.pin.join(",");
        let pin = if pin.is_empty() { "-" } else { pin.as_str() };
        let (memory, time) = (format_size(view.limits.memory), format_millis(view.limits.run_ms));
        let (size, hash) = (size(view.size), format!("{:.12}", view.hash));
        let FunctionView { function, version_number: version, policy, retries, .. } = view;
        table.row(&[function, version, &size, &memory, &time, policy, retries, &pin, &hash]);
    }
    table
}

/// A table of the functions that are endpoints; empty if there are none.
fn endpoints(list: &FunctionsView) -> String {
    let endpoints: Vec<_> = list.functions.iter().filter(|view| view.settings.http).collect();
    if endpoints.is_empty() {
        return String::new();
    }
    let mut table = TextTable::new(&["ENDPOINT", "ACCESS", "URL", "DOMAINS"]);
    for FunctionView { function, settings, url, .. } in endpoints {
        let access = if settings.public { "public" } else { "token" };
        let domains = or_dash((!settings.domains.is_empty()).then(|| settings.domains.join(",")));
        table.row(&[function, &access, &or_dash(url.as_ref()), &domains]);
    }
    table.to_string()
}

/// A table of the functions that have a snapshot or layers; empty if there are none.
fn stored_sizes(list: &FunctionsView) -> String {
    let has_parts = |view: &&FunctionView| view.snapshot_size.is_some() || !view.layers.is_empty();
    let functions: Vec<_> = list.functions.iter().filter(has_parts).collect();
    if functions.is_empty() {
        return String::new();
    }
    let mut table = TextTable::new(&["FUNCTION", "SNAPSHOT", "LAYERS"]);
    for view in functions {
        let layers = or_dash((!view.layers.is_empty()).then(|| layer_sizes(view)));
        table.row(&[&view.function, &or_dash(view.snapshot_size.map(size)), &layers]);
    }
    table.to_string()
}

/// A table of the functions that reserve cores or memory; empty if there are none.
fn reservations(list: &FunctionsView) -> String {
    let reserves = |view: &&FunctionView| view.cpus.is_some() || view.reserve_memory.is_some();
    let functions: Vec<_> = list.functions.iter().filter(reserves).collect();
    if functions.is_empty() {
        return String::new();
    }
    let mut table = TextTable::new(&["FUNCTION", "CPUS", "RESERVED MEMORY"]);
    for FunctionView { function, cpus, reserve_memory, .. } in functions {
        table.row(&[function, &or_dash(*cpus), &or_dash(reserve_memory.map(format_size))]);
    }
    table.to_string()
}

/// A table of the actor functions; empty if there are none.
fn actor_modes(list: &FunctionsView) -> String {
    let modes = list.functions.iter().filter_map(|view| Some((&view.function, view.actor?)));
    let modes: Vec<_> = modes.collect();
    if modes.is_empty() {
        return String::new();
    }
    let mut table = TextTable::new(&["FUNCTION", "ACTORS"]);
    for (function, mode) in modes {
        table.row(&[function, &mode]);
    }
    table.to_string()
}

/// The name and the size of each of a function's layers.
pub fn layer_sizes(view: &FunctionView) -> String {
    let layers = view.layers.iter().map(|layer| format!("{} {}", layer.name, size(layer.size)));
    layers.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use faasm_api::calls::LayerView;
    use faasm_wire::function::{FunctionLimits, FunctionSettings};

    use super::*;

    #[test]
    fn functions_are_a_table() {
        let function = FunctionView {
            function: "alice/count".into(),
            hash: "ab".repeat(32),
            size: 2048,
            version: 70,
            version_number: 7,
            origin: "upload".into(),
            restored_from: None,
            dropped: Vec::new(),
            kept: Vec::new(),
            unchanged: false,
            uploaded_ms: 0,
            limits: FunctionLimits::default(),
            policy: "spread".into(),
            retries: 2,
            pin: vec!["n1".into(), "n2".into()],
            settings: FunctionSettings::default(),
            on_disconnect: None,
            cpus: "0.5".parse().ok(),
            reserve_memory: None,
            actor: "durable".parse().ok(),
            url: None,
            layers: vec![LayerView { name: "app".into(), hash: "cd".repeat(32), size: 1024 }],
            snapshot_size: Some(3072),
            warnings: Vec::new(),
            initialization_log: String::new(),
        };
        let list = FunctionsView { functions: vec![function] };
        let expected = "\
FUNCTION     VERSION  SIZE    MEMORY  RUN TIME  POLICY  RETRIES  PIN    HASH
alice/count  7        2.0KiB  1GiB    5m        spread  2        n1,n2  abababababab";
        assert_eq!(table(&list).to_string(), expected);
        let expected = "\
FUNCTION     SNAPSHOT  LAYERS
alice/count  3.0KiB    app 1.0KiB";
        assert_eq!(stored_sizes(&list), expected);
        assert_eq!(actor_modes(&list), "FUNCTION     ACTORS\nalice/count  durable");
        assert_eq!(reservations(&list), "FUNCTION     CPUS  RESERVED MEMORY\nalice/count  0.5   -");
    }
}
