//! `~/.config/faasm/config.toml`. Users also edit this file by hand, so updates preserve comments.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use faasm_config::text;
use faasm_node::setup::write_secret;
use faasm_terminal::hint;
use serde::{Deserialize, Serialize};

use super::address::{base_url, parse_list};
use crate::exit::{CliError, CliResult, file_error};

/// The default cluster on this machine, unless the file gives this name to another one.
const LOCAL: &str = "local";
const MAX_FILE_BYTES: u64 = 1 << 20;

/// How to reach a cluster: by `url` or by `data_dir`.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NamedCluster {
    #[serde(alias = "cluster", alias = "urls")]
    pub url: Option<NodeUrls>,
    #[serde(alias = "data-dir")]
    pub data_dir: Option<PathBuf>,
    pub ca: Option<PathBuf>,
    pub token: Option<String>,
    #[serde(alias = "token-file")]
    pub token_file: Option<PathBuf>,
}

/// The addresses of a cluster's nodes.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected a URL or a list of URLs")]
pub enum NodeUrls {
    /// One address, or several that are separated by commas.
    Text(String),
    List(Vec<String>),
}

impl NodeUrls {
    /// A single address is saved as a string, which earlier releases can read.
    pub fn new(urls: &[String]) -> Self {
        match urls {
            [only] => Self::Text(only.clone()),
            _ => Self::List(urls.to_vec()),
        }
    }

    /// The addresses as `--cluster` takes them.
    pub fn joined(&self) -> String {
        match self {
            Self::Text(text) => text.clone(),
            Self::List(urls) => urls.join(","),
        }
    }

    pub fn base_urls(&self) -> CliResult<Vec<String>> {
        parse_list(&self.joined(), base_url)
    }
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct NamedClusters {
    current: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    clusters: BTreeMap<String, NamedCluster>,
}

/// The parsed contents and the raw lines of the file, which are updated together.
pub struct ClustersFile {
    path: PathBuf,
    lines: Vec<String>,
    named: NamedClusters,
}

impl ClustersFile {
    /// Reads the file; a missing one is empty.
    pub fn load() -> CliResult<Self> {
        let path = config_directory().join("config.toml");
        let text = match text::read(&path, MAX_FILE_BYTES) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            text => text.map_err(file_error(&path))?,
        };
        // The parser's own message quotes the line, which may hold a token.
        let named = text::parse_toml(&text).map_err(|error| {
            let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
            let line = before.matches('\n').count() + 1;
            CliError::local(format!("{}, line {line}: {}", path.display(), error.message()))
        })?;
        Ok(Self { path, lines: text.lines().map(str::to_owned).collect(), named })
    }

    /// The name of the cluster in use.
    pub fn current(&self) -> &str {
        self.named.current.as_deref().unwrap_or(LOCAL)
    }

    pub fn names(&self) -> BTreeSet<&str> {
        self.named.clusters.keys().map(String::as_str).chain([LOCAL]).collect()
    }

    /// Returns `name` as it is capitalized in the file.
    pub fn canonical_name(&self, name: &str) -> String {
        let names = self.names();
        let known = names.get(name).or(names.iter().find(|known| known.eq_ignore_ascii_case(name)));
        known.map_or(name, |known| known).to_owned()
    }

    pub fn get(&self, name: &str) -> CliResult<NamedCluster> {
        let path = self.path.display();
        let message = match self.named.clusters.get(&self.canonical_name(name)) {
            Some(named) if named.url.is_some() != named.data_dir.is_some() => {
                return Ok(named.clone());
            }
            None if name.eq_ignore_ascii_case(LOCAL) => return Ok(NamedCluster::default()),
            Some(_) => {
                format!("{path}: [clusters.{name}] must have exactly one of `url` and `data_dir`")
            }
            None => format!(
                "no cluster named {name} in {path} (available: {}); add it with `faasm use {} \
                 --cluster http://HOST:PORT`",
                Vec::from_iter(self.names()).join(", "),
                hint::quote(name)
            ),
        };
        Err(CliError::usage(message))
    }

    /// Resolves a path from the file, relative to `~` or to the file's directory.
    pub fn resolve_path(&self, path: &Path) -> PathBuf {
        match path.strip_prefix("~") {
            Ok(rest) => home().join(rest),
            Err(_) => self.path.with_file_name("").join(path),
        }
    }

    /// Saves a cluster under this name, and makes it the current one.
    pub fn select(&mut self, name: &str, cluster: NamedCluster) -> CliResult<()> {
        if self.get(name).ok().as_ref() != Some(&cluster) {
            self.drop_table(name);
            let added = NamedClusters { current: None, clusters: [(name.into(), cluster)].into() };
            if self.lines.last().is_none_or(|line| !line.is_empty()) {
                self.lines.push(String::new());
            }
            self.lines.extend(as_toml(&added)?.lines().map(str::to_owned));
            self.named.clusters.extend(added.clusters);
        }
        self.set_current(name);
        self.get(name).map(drop)
    }

    /// Removes a name. If it was the current one, the local cluster becomes current.
    pub fn remove(&mut self, name: &str) -> CliResult<()> {
        if self.canonical_name(self.current()) == name {
            self.set_current(LOCAL);
        }
        self.drop_table(name);
        match self.named.clusters.remove(name) {
            Some(_) => Ok(()),
            None => Err(CliError::usage(format!("no saved cluster named {name}"))),
        }
    }

    /// Writes the file, readable only by its owner. If the line-based edits do not yield the
    /// intended contents, for example with inline tables, the file is regenerated.
    pub fn save(&self) -> CliResult<()> {
        let edited = self.lines.join("\n");
        let is_equivalent =
            text::parse_toml(&edited).is_ok_and(|read: NamedClusters| read == self.named);
        let text = if is_equivalent { edited } else { as_toml(&self.named)? };
        let directory = self.path.with_file_name("");
        std::fs::create_dir_all(&directory).map_err(file_error(&directory))?;
        // Preserve a symbolic link, such as one into a dotfiles repository.
        Ok(write_secret(&self.path.canonicalize().unwrap_or(self.path.clone()), text.trim_end())?)
    }

    fn set_current(&mut self, name: &str) {
        let setting = format!("current = {}", toml::Value::from(name));
        match self.lines.iter_mut().find(|line| line.trim_start().starts_with("current")) {
            Some(line) => *line = line.replacen(text::strip_comment(line), &setting, 1),
            None => self.lines.insert(0, setting),
        }
        self.named.current = Some(name.to_owned());
    }

    fn drop_table(&mut self, name: &str) {
        let mut is_inside = false;
        self.lines.retain(|line| {
            let line = text::strip_comment(line);
            if line.starts_with('[') {
                is_inside = line.replace(['"', '\'', ' '], "") == format!("[clusters.{name}]");
            }
            !is_inside || line.is_empty()
        });
    }
}

fn as_toml(named: &NamedClusters) -> CliResult<String> {
    toml::to_string(named).map_err(CliError::local)
}

/// The directory of this user's configuration files.
pub fn config_directory() -> PathBuf {
    let directory = std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from);
    directory.filter(|path| path.is_absolute()).unwrap_or(home().join(".config")).join("faasm")
}

fn home() -> PathBuf {
    std::env::home_dir().unwrap_or_else(|| "/".into())
}
