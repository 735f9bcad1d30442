//! `faasm use`: manages named clusters.

use std::path::{self, Path};

use clap::Args;
use faasm_types::id::Name;
use serde::Serialize;

use crate::connection::address::{base_url, env_var, parse_list};
use crate::connection::clusters_file::{ClustersFile, NamedCluster, NodeUrls};
use crate::connection::credentials::ClientCredentials;
use crate::connection::token;
use crate::exit::{CliError, CliResult, file_error};
use crate::out::table::TextTable;
use crate::{GlobalArgs, out};

/// Arguments of `faasm use`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm use prod --cluster https://10.0.0.1:7001 --ca ca.pem --token alice.token
  faasm use prod --cluster https://10.0.0.1:7001,https://10.0.0.2:7001,https://10.0.0.3:7001
  faasm use test --data-dir /tmp/test
  faasm use prod
  faasm use local
  faasm use

With --cluster, --data-dir, --token or --ca, the name is first saved or updated in
~/.config/faasm/config.toml. To use another cluster for a single command, pass --cluster NAME.")]
pub struct UseArgs {
    /// Cluster for subsequent commands; `local` is the default cluster on this machine. If omitted,
    /// all names are listed.
    #[arg(value_parser = Name::new)]
    name: Option<Name>,
    /// Remove the name, without affecting the cluster itself.
    #[arg(long, requires = "name")]
    remove: bool,
}

#[derive(Serialize)]
struct NamedView<'a> {
    name: &'a str,
    current: bool,
    place: String,
}

/// Lists, saves, selects or removes a name.
pub fn run(globals: &GlobalArgs, args: &UseArgs) -> CliResult<()> {
    let mut file = ClustersFile::load()?;
    if let Some(name) = &args.name {
        let name = file.canonical_name(name.as_str());
        if args.remove {
            file.remove(&name)?;
        } else {
            let cluster = apply_flags(globals, file.get(&name))?;
            file.select(&name, cluster)?;
        }
        file.save()?;
    }
    for name in ["FAASM_CLUSTER", "FAASM_DATA_DIR", "FAASM_TOKEN", "FAASM_CA"] {
        if env_var(name).is_some() {
            out::note(format_args!(
                "faasm: warning: {name} is set and takes precedence; run `unset {name}`"
            ));
        }
    }
    list(globals, &file)
}

/// Applies the flags to a saved cluster. A cluster whose location changes does not inherit the
/// token, unless it keeps one of its addresses.
fn apply_flags(globals: &GlobalArgs, saved: CliResult<NamedCluster>) -> CliResult<NamedCluster> {
    let absolute = |path: &Path| path::absolute(path).map_err(file_error(path));
    let urls = globals.cluster.as_deref().map(|list| parse_list(list, base_url)).transpose()?;
    let url = urls.as_deref().map(NodeUrls::new);
    let keeps_an_address = |saved: &NamedCluster| {
        let old = saved.url.as_ref().and_then(|old| old.base_urls().ok());
        old.iter().flatten().any(|old| urls.iter().flatten().any(|new| new == old))
    };
    let data_dir = globals.data_dir.as_deref().map(absolute).transpose()?;
    let mut cluster = match (saved, &url, &data_dir) {
        (_, Some(_), Some(_)) => {
            return Err(CliError::usage("--cluster and --data-dir cannot be used together"));
        }
        (saved, None, None) => saved?,
        (Ok(saved), ..) if saved.url == url && saved.data_dir == data_dir => saved,
        (Ok(saved), ..) if keeps_an_address(&saved) => NamedCluster { url, ..saved },
        _ => NamedCluster { url, data_dir, ..NamedCluster::default() },
    };
    let token = globals.token.as_deref().map(token::resolve).transpose()?;
    let credentials =
        ClientCredentials { token, ca: globals.ca.as_deref().map(absolute).transpose()? };
    credentials.tls()?;
    if let Some(urls) = &cluster.url {
        urls.base_urls()?.iter().try_for_each(|url| credentials.check(url))?;
    }
    if credentials.token.is_some() {
        cluster.token = credentials.token;
        cluster.token_file = None;
    }
    cluster.ca = credentials.ca.or(cluster.ca);
    Ok(cluster)
}

fn list(globals: &GlobalArgs, file: &ClustersFile) -> CliResult<()> {
    let current = file.canonical_name(file.current());
    let mut views = Vec::new();
    for name in file.names() {
        let NamedCluster { url, data_dir, .. } = file.get(name)?;
        let place =
            url.map(|urls| urls.joined()).or(data_dir.map(|path| path.display().to_string()));
        let place = place.unwrap_or_else(|| "~/.local/share/faasm".to_owned());
        views.push(NamedView { name, current: name == current, place });
    }
    let mut table = TextTable::new(&["IN USE", "NAME", "CLUSTER"]);
    for view in &views {
        let mark = if view.current { "*" } else { "" };
        table.row(&[&mark, &view.name, &view.place]);
    }
    out::report(globals, &views, table)
}
