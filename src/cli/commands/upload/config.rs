//! `faasm config`: shows and changes a function's settings without its module.

use clap::Args;
use faasm_api::calls::FunctionView;
use faasm_api::function_config::{Setting, SettingName};
use faasm_terminal::progress::Progress;

use crate::client::ClusterClient;
use crate::exit::{CliError, CliResult};
use crate::function::flags::UploadFlags;
use crate::function::request::{FunctionName, UploadRequest, print_notes};
use crate::out::table::TextTable;
use crate::{GlobalArgs, out};

/// Arguments of `faasm config`.
#[derive(Debug, Args)]
#[command(after_help = "\
Without options, shows the settings. Otherwise changes those that are named, keeps the others, and adds
a version that `faasm rollback` can undo. Variables, network rules and domains are added to the existing
ones. A snapshot is taken again if the change can affect the function's initialisation.

Examples:
  faasm config alice/hello
  faasm config alice/hello --memory 64MiB --env LEVEL=debug
  faasm config alice/hello --unset env=LEVEL --unset public")]
pub struct ConfigArgs {
    /// Function; NAME alone uses your own user.
    #[arg(value_name = "USER/NAME")]
    function: FunctionName,
    /// Restore the default of an option, such as memory or net, or remove one item, such as env=NAME
    /// or net=RULE. Can be repeated.
    #[arg(long, value_name = "OPTION[=ITEM]")]
    unset: Vec<SettingName>,
    #[command(flatten)]
    flags: UploadFlags,
}

pub fn run(globals: &GlobalArgs, args: &ConfigArgs) -> CliResult<()> {
    let mut request = UploadRequest { unset: args.unset.clone(), ..UploadRequest::default() };
    args.flags.apply(&mut request)?;
    let client = ClusterClient::find(globals)?;
    let key = args.function.key(&client)?;
    if request == UploadRequest::default() {
        let view = client.function(&key)?;
        return out::report(globals, &view, table(&view)?);
    }
    request.keep_settings = true;
    request.check(&client, &key)?;
    request.warn_about_ca(globals, &client);
    let progress = Progress::step(format!("configuring {key}"));
    // The route always keeps settings, and so has no such parameter.
    let mut query = request.query();
    query.retain(|(name, _)| *name != "keep_settings");
    let view = client.configure_function(&key, &query, &request.settings)?;
    drop(progress);
    print_notes(&view);
    let number = view.version_number;
    let text = match view.unchanged {
        true => format!("Nothing changed: {key} is at version {number}"),
        false => format!("Configured {key}: version {number}"),
    };
    out::report(globals, &view, text + &super::endpoint_line(&view))
}

fn table(view: &FunctionView) -> CliResult<TextTable> {
    let mut table = TextTable::without_headings();
    table.row(&[&"function", &view.function]);
    table.row(&[&"version", &view.version_number]);
    for Setting { name, value } in view.config().map_err(CliError::local)?.list() {
        let text = match (name.option, name.item) {
            ("output", _) if !value.is_empty() => value,
            ("secret", Some(variable)) => format!("{variable} (hidden)"),
            ("env" | "use-secret", Some(variable)) => format!("{variable}={value}"),
            (_, Some(item)) => item,
            (_, None) if value.is_empty() => "true".to_owned(),
            (_, None) => value,
        };
        table.row(&[&name.option, &text]);
    }
    Ok(table)
}
