//! `faasm upload`. [`config`] changes settings with the same options.

pub mod config;

use std::path::{Path, PathBuf};

use clap::Args;
use faasm_api::calls::FunctionView;

use crate::client::ClusterClient;
use crate::commands::functions;
use crate::exit::{CliError, CliResult};
use crate::function::flags::UploadFlags;
use crate::function::request::{self, FunctionName};
use crate::out::table::size;
use crate::project::build;
use crate::project::manifest::{MANIFEST, Project};
use crate::{GlobalArgs, out};

/// Arguments of `faasm upload`. Omitted options take their defaults, which `faasm functions` shows.
#[derive(Debug, Args)]
#[command(after_help = "\
An upload replaces all of the function's settings, and lists those that it drops, unless it has
--keep-settings. `faasm rollback` restores an earlier version.

Examples:
  faasm upload
  faasm upload alice/hello hello.wasm
  faasm upload alice/hello hello.wasm --keep-settings
  faasm upload alice/model model.wasm --snapshot
  faasm upload hello.py
  faasm upload alice/counter counter.c --actor durable
  faasm upload alice/sort sort.wasm --output stdout
  faasm upload alice/hook hook.wasm --http --public --net api.example.org:443
  faasm upload alice/count count.wasm --memory 64MiB --run-time 10s --policy spread --retries 2")]
pub struct UploadArgs {
    /// Name of the function; NAME alone uses your own user [default: the name of the project or
    /// file].
    #[arg(value_name = "USER/NAME")]
    function: Option<String>,
    /// Module, or a source file or project directory to build first [default: the project that
    /// contains the working directory].
    #[arg(value_name = "FILE.wasm")]
    file: Option<PathBuf>,
    /// Keep the current version's settings, except those that are specified.
    #[arg(long)]
    keep_settings: bool,
    #[command(flatten)]
    flags: UploadFlags,
}

pub fn run(globals: &GlobalArgs, args: &UploadArgs) -> CliResult<()> {
    let is_path = |word: &str| {
        Path::new(word).exists()
            || [".wasm", ".c", ".cpp", ".py"].iter().any(|end| word.ends_with(end))
    };
    let (name, path) = match (args.function.as_deref(), args.file.as_deref()) {
        (Some(only), None) if is_path(only) => (None, Some(Path::new(only))),
        both => both,
    };
    let name = name.map(str::parse::<FunctionName>).transpose();
    let name = name.map_err(|reason| CliError::usage(format!("USER/NAME: {reason}")))?;
    let project = Project::find(path)?;
    // If the file was omitted by mistake, do not build whatever sources happen to be here.
    if path.is_none() && !project.root.join(MANIFEST).exists() {
        let message =
            format!("no {MANIFEST} found; specify a module, or . to build the working directory");
        return Err(CliError::usage(message));
    }
    let mut request = project.upload_request()?;
    args.flags.apply(&mut request)?;
    request.keep_settings = args.keep_settings;
    let module = build::build_module(&project)?;

    let client = ClusterClient::find(globals)?;
    let key = name.unwrap_or(project.name).key(&client)?;
    request.warn_about_ca(globals, &client);
    let function = request.send(&client, &key, &module)?;
    if !function.dropped.is_empty() && !args.keep_settings {
        out::note(format_args!(
            "faasm: to restore them, run `faasm rollback {key}`, then upload with --keep-settings"
        ));
    }
    let (version, bytes) = (function.version_number, size(function.size));
    let mut text =
        format!("Uploaded {}: version {version}, {bytes}, {}", function.function, function.hash);
    if !function.layers.is_empty() {
        text += &format!("\nLayers: {}", functions::layer_sizes(&function));
    }
    if let Some(bytes) = function.snapshot_size {
        text += &format!("\nSnapshot: {}", size(bytes));
    }
    out::report(globals, &function, text + &endpoint_line(&function))
}

/// A further line of output with the URL of an endpoint. Warns if the node cannot serve it.
fn endpoint_line(function: &FunctionView) -> String {
    if function.settings.http && function.url.is_none() {
        out::note(format_args!("faasm: warning: {}", request::NO_WEB_LISTENER));
    }
    function.url.as_ref().map_or_else(String::new, |url| format!("\nServing it at {url}"))
}
