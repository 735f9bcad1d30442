//! Loading and validation of configuration files. An error names the file, the field and the
//! allowed values.

use std::collections::BTreeMap;
use std::collections::HashSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::DeserializeOwned;

use super::{ClusterConfig, NodeOptions, S3Options, parse_zone, text};

/// Far larger than any real configuration file.
const MAX_FILE_BYTES: u64 = 1 << 20;
/// Limited because every node holds a connection to every other node.
pub const MAX_NODES: usize = 256;
/// In characters.
const MAX_CLUSTER_NAME: usize = 64;
/// With a shorter Raft tick, a node under load would be mistaken for a failed one.
const MIN_TICK: Duration = Duration::from_millis(10);

/// Why a configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("{}: {reason}", path.display())]
    Read { path: PathBuf, reason: std::io::Error },
    /// The file is not valid TOML, or does not match the schema.
    #[error("{}: {reason}", path.display())]
    Parse {
        path: PathBuf,
        /// The line, the column and what was expected.
        reason: String,
    },
    #[error("{}: {problem}", path.display())]
    Invalid { path: PathBuf, problem: ConfigProblem },
}

/// A setting with an invalid value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{field}`: {reason}")]
pub struct ConfigProblem {
    /// The path of the field, such as `nodes[1].id`.
    pub field: String,
    pub reason: String,
}

impl ConfigProblem {
    pub(super) fn new(field: impl Into<String>, reason: impl Into<String>) -> Self {
        Self { field: field.into(), reason: reason.into() }
    }
}

impl ClusterConfig {
    /// Reads and validates a cluster file.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let config: Self = read_toml(path)?;
        let invalid = |problem| ConfigError::Invalid { path: path.to_owned(), problem };
        config.validate().map_err(invalid)?;
        Ok(config)
    }

    /// Checks the constraints that the types cannot express, such as unique ids and addresses.
    pub fn validate(&self) -> Result<(), ConfigProblem> {
        let name_fits = (1..=MAX_CLUSTER_NAME).contains(&self.name.chars().count());
        if !name_fits || self.name.chars().any(char::is_control) {
            return Err(ConfigProblem::new("name", "must be 1 to 64 printable characters"));
        }
        if self.id.is_some() && self.cluster_id().is_none() {
            let reason =
                "must be 32 hexadecimal digits; omit it if the cluster has not been created yet";
            return Err(ConfigProblem::new("id", reason));
        }
        let is_hash =
            |text: &String| text.len() == 64 && text.bytes().all(|b| b.is_ascii_hexdigit());
        if self.admin_token_hash.as_ref().is_some_and(|text| !is_hash(text)) {
            let reason = "must be 64 hexadecimal digits: the BLAKE3 hash of the admin token";
            return Err(ConfigProblem::new("admin_token_hash", reason));
        }
        if !(1..=MAX_NODES).contains(&self.nodes.len()) {
            return Err(ConfigProblem::new("nodes", format!("must list 1 to {MAX_NODES} nodes")));
        }
        self.validate_nodes()
    }

    fn validate_nodes(&self) -> Result<(), ConfigProblem> {
        let (mut ids, mut quic, mut http) = (HashSet::new(), HashSet::new(), HashSet::new());
        for (index, node) in self.nodes.iter().enumerate() {
            let field = |name| format!("nodes[{index}].{name}");
            if node.id == 0 {
                return Err(ConfigProblem::new(field("id"), "node ids start at 1"));
            }
            if !ids.insert(node.id) {
                return Err(ConfigProblem::new(field("id"), format!("duplicate id {}", node.id)));
            }
            check_zone(field("zone"), node.zone.as_deref())?;
            if node.http.host().is_wildcard() {
                let reason = "clients and other nodes cannot connect to a wildcard address; use an \
                     address of this machine, or 127.0.0.1 for local access only";
                return Err(ConfigProblem::new(field("http"), format!("{}: {reason}", node.http)));
            }
            let ports = [("quic", &node.quic, &mut quic), ("http", &node.http, &mut http)];
            for (name, address, seen) in ports {
                if address.port() == 0 {
                    if self.nodes.len() > 1 && name == "quic" {
                        let reason = "port 0 is only allowed in a one-node cluster, because other nodes \
                             must know the port";
                        return Err(ConfigProblem::new(field(name), reason));
                    }
                } else if !seen.insert(address) {
                    let reason = format!("duplicate address {address}");
                    return Err(ConfigProblem::new(field(name), reason));
                }
            }
        }
        Ok(())
    }
}

impl NodeOptions {
    /// Reads and validates an options file. Omitted settings keep their defaults.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        Self::load_with_text(path).map(|(options, _)| options)
    }

    /// Like [`Self::load`], but also returns the text, because a pipe cannot be read twice.
    pub fn load_with_text(path: &Path) -> Result<(Self, String), ConfigError> {
        let text = read_text(path)?;
        let invalid = |problem| ConfigError::Invalid { path: path.to_owned(), problem };
        let tables: toml::Table = parse(path, &text)?;
        if tables.contains_key("blobs") && tables.contains_key("files") {
            let reason =
                "is an alias of `blobs`, and a file cannot use both; move its keys to `blobs`";
            return Err(invalid(ConfigProblem::new("files", reason)));
        }
        let options: Self = parse(path, &text)?;
        options.validate().map_err(invalid)?;
        Ok((options, text))
    }

    /// Checks the constraints that the types cannot express.
    pub fn validate(&self) -> Result<(), ConfigProblem> {
        if self.net.keep_alive.is_zero() || self.net.keep_alive * 3 >= self.net.silence {
            let reason = "must be greater than 0 and less than a third of net.silence, so that one \
                          lost packet does not mark a peer as down";
            return Err(ConfigProblem::new("net.keep_alive", reason));
        }
        if self.consensus.tick < MIN_TICK {
            return Err(ConfigProblem::new("consensus.tick", "must be at least 10 ms"));
        }
        if self.consensus.session < self.consensus.tick * 10 {
            let reason =
                "must be at least ten times consensus.tick, because sessions are renewed on ticks";
            return Err(ConfigProblem::new("consensus.session", reason));
        }
        check_zone("placement.zone", self.placement.zone.as_deref())?;
        check_resources(&self.resources)?;
        if self.placement.full_percent > 100 {
            return Err(ConfigProblem::new("placement.full_percent", "must be at most 100"));
        }
        if self.memory.limit.is_some_and(|limit| limit < super::memory::MIN_MEMORY_LIMIT) {
            return Err(ConfigProblem::new("memory.limit", "must be at least 256 MiB"));
        }
        if let Some(percent) = self.function.memory_percent
            && !(1..=100).contains(&percent)
        {
            let reason = format!("must be between 1 and 100, but is {percent}");
            return Err(ConfigProblem::new("function.memory_percent", reason));
        }
        if self.function.busy_poll_percent > 1_000 {
            return Err(ConfigProblem::new("function.busy_poll_percent", "must be at most 1000"));
        }
        if self.calls.shutdown_grace.as_secs() > 24 * 3600 {
            return Err(ConfigProblem::new("calls.shutdown_grace", "must be at most 24 h"));
        }
        if !(1..=24 * 3600).contains(&self.objects.lease.as_secs()) {
            return Err(ConfigProblem::new("objects.lease", "must be between 1 s and 24 h"));
        }
        if self.actors.idle.as_millis() < 10 {
            return Err(ConfigProblem::new("actors.idle", "must be at least 10 ms"));
        }
        if self.actors.mailbox == 0 {
            return Err(ConfigProblem::new("actors.mailbox", "must be at least 1"));
        }
        if self.actors.active_per_user == 0 {
            return Err(ConfigProblem::new("actors.active_per_user", "must be at least 1"));
        }
        if self.monitor.otlp_percent > 100 {
            return Err(ConfigProblem::new("monitor.otlp_percent", "must be at most 100"));
        }
        let is_host = |text: &String| {
            let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
            (!text.is_empty() && text.chars().all(is_plain)) || text.parse::<IpAddr>().is_ok()
        };
        if let Some(wrong) = self.gateway.allowed_hosts.iter().find(|text| !is_host(text)) {
            let reason =
                format!("`{wrong}` is not a host name or address; omit the scheme and port");
            return Err(ConfigProblem::new("gateway.allowed_hosts", reason));
        }
        super::tls::validate(&self.gateway, &self.web)?;
        self.blobs.s3.as_ref().map_or(Ok(()), S3Options::validate)?;
        for (field, value) in self.nonzero_settings() {
            if value == 0 {
                return Err(ConfigProblem::new(field, "must be greater than 0"));
            }
        }
        Ok(())
    }

    /// The settings that must not be zero.
    fn nonzero_settings(&self) -> [(&'static str, u64); 21] {
        [
            ("net.queue_bytes", self.net.queue_bytes as u64),
            ("consensus.snapshot_after", self.consensus.snapshot_after),
            ("function.instances", self.function.instances as u64),
            ("scheduler.slots_per_worker", self.scheduler.slots_per_worker as u64),
            ("scheduler.report", u64::from(!self.scheduler.report.is_zero())),
            ("calls.depth", u64::from(self.calls.depth)),
            ("calls.records", self.calls.records as u64),
            ("blobs.copies", self.blobs.copies as u64),
            ("blobs.repair_rate", self.blobs.repair_rate),
            ("blobs.scrub_rate", self.blobs.scrub_rate),
            ("blobs.scrub_period", u64::from(!self.blobs.scrub_period.is_zero())),
            ("state.log_bytes", self.state.log_bytes),
            ("state.scrub_rate", self.state.scrub_rate),
            ("state.threads", self.state.threads as u64),
            ("state.patience_ms", self.state.patience_ms),
            ("gateway.body_bytes", self.gateway.body_bytes as u64),
            ("gateway.bodies_bytes", u64::from(self.gateway.bodies_bytes != Some(0))),
            ("gateway.requests", self.gateway.requests as u64),
            ("gateway.connections", self.gateway.connections as u64),
            ("web.body_bytes", self.web.body_bytes as u64),
            ("web.client_timeout", u64::from(self.web.client_timeout.as_millis() > 0)),
        ]
    }
}

impl S3Options {
    fn validate(&self) -> Result<(), ConfigProblem> {
        let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '.';
        if !(3..=63).contains(&self.bucket.len()) || !self.bucket.chars().all(plain) {
            let reason = "must be 3 to 63 lowercase letters, digits, `-` or `.`";
            return Err(ConfigProblem::new("blobs.s3.bucket", reason));
        }
        let plain = |c: char| c.is_ascii_alphanumeric() || "-_./".contains(c);
        if !self.prefix.chars().all(plain) || self.prefix.split('/').any(|part| part == "..") {
            let reason =
                "may contain only letters, digits, `-`, `_`, `.` and `/`, and no `..` component";
            return Err(ConfigProblem::new("blobs.s3.prefix", reason));
        }
        if self.region.is_empty() {
            let reason = "must not be empty; use `us-east-1` for a service without regions";
            return Err(ConfigProblem::new("blobs.s3.region", reason));
        }
        if self.keys_file.as_ref().is_some_and(|file| file.is_relative()) {
            let reason = "must be an absolute path";
            return Err(ConfigProblem::new("blobs.s3.keys_file", reason));
        }
        let reason = match self.endpoint.as_deref() {
            Some(url) if url.starts_with("http://") && !self.allow_http => {
                "http:// is not encrypted; use https://, or set `allow_http = true`"
            }
            Some(url) if !url.starts_with("http://") && !url.starts_with("https://") => {
                "must be a URL that starts with https:// or http://"
            }
            _ => return Ok(()),
        };
        Err(ConfigProblem::new("blobs.s3.endpoint", reason))
    }
}

fn check_resources(resources: &BTreeMap<String, f64>) -> Result<(), ConfigProblem> {
    /// Keeps the list small enough for every response about the nodes.
    const MAX_RESOURCES: usize = 64;
    const MAX_NAME_BYTES: usize = 128;
    /// Amounts are sent in thousandths, which a float must represent exactly.
    const MAX_AMOUNT: f64 = 1e12;
    if resources.len() > MAX_RESOURCES {
        return Err(ConfigProblem::new(
            "resources",
            format!("must have at most {MAX_RESOURCES} entries"),
        ));
    }
    for (name, amount) in resources {
        let reason = if name.is_empty() || name.len() > MAX_NAME_BYTES {
            format!("a name must have 1 to {MAX_NAME_BYTES} bytes")
        } else if ["CPU", "GPU", "memory"].contains(&name.as_str()) {
            format!("the name {name} is reserved")
        } else if !(0.0..=MAX_AMOUNT).contains(amount) {
            format!("the amount of {name:?} must be between 0 and {MAX_AMOUNT}")
        } else {
            continue;
        };
        return Err(ConfigProblem::new("resources", reason));
    }
    Ok(())
}

fn check_zone(field: impl Into<String>, zone: Option<&str>) -> Result<(), ConfigProblem> {
    match zone.map(parse_zone) {
        Some(Err(error)) => Err(ConfigProblem::new(field, error.to_string())),
        Some(Ok(_)) | None => Ok(()),
    }
}

/// Reads a file of bounded size as TOML.
pub fn read_toml<T: DeserializeOwned>(path: &Path) -> Result<T, ConfigError> {
    parse(path, &read_text(path)?)
}

fn read_text(path: &Path) -> Result<String, ConfigError> {
    text::read(path, MAX_FILE_BYTES)
        .map_err(|reason| ConfigError::Read { path: path.to_owned(), reason })
}

fn parse<T: DeserializeOwned>(path: &Path, text: &str) -> Result<T, ConfigError> {
    text::parse_toml(text).map_err(|error| ConfigError::Parse {
        path: path.to_owned(),
        reason: error.to_string().trim_end().to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three_node_cluster() -> ClusterConfig {
        toml::from_str(include_str!("../../cluster/local.toml")).unwrap()
    }

    fn invalid_field(config: &ClusterConfig) -> String {
        config.validate().unwrap_err().field
    }

    #[test]
    fn the_default_cluster_is_valid_and_has_three_voters() {
        let config = three_node_cluster();
        assert_eq!(config.validate(), Ok(()));
        assert_eq!(config.voters().len(), 3);
        assert_eq!(config.id, None);
    }

    #[test]
    fn ids_and_addresses_are_unique() {
        let mut config = three_node_cluster();
        config.nodes[1].id = 1;
        assert_eq!(invalid_field(&config), "nodes[1].id");
        config.nodes[1].id = 0;
        assert_eq!(invalid_field(&config), "nodes[1].id");
        let mut config = three_node_cluster();
        config.nodes[2].quic = config.nodes[0].quic.clone();
        assert_eq!(invalid_field(&config), "nodes[2].quic");
        let mut config = three_node_cluster();
        config.nodes[2].http = config.nodes[0].http.clone();
        assert_eq!(invalid_field(&config), "nodes[2].http");
    }

    #[test]
    fn token_hash_http_address_and_quic_port_are_validated() {
        let mut config = three_node_cluster();
        config.nodes[0].http = "0.0.0.0:80".parse().unwrap();
        assert_eq!(invalid_field(&config), "nodes[0].http");
        config.nodes[0].http = "192.0.2.1:80".parse().unwrap();
        assert_eq!(config.validate(), Ok(()));
        let mut config = three_node_cluster();
        config.admin_token_hash = Some("faasm_1234".into());
        assert_eq!(invalid_field(&config), "admin_token_hash");
        config.admin_token_hash = Some("0f".repeat(32));
        assert_eq!(config.validate(), Ok(()));
        let mut config = three_node_cluster();
        config.nodes[0].quic.set_port(0);
        assert_eq!(invalid_field(&config), "nodes[0].quic");
        config.nodes.truncate(1);
        assert_eq!(config.validate(), Ok(()));
    }

    #[test]
    fn default_options_are_valid_and_each_rule_has_its_field() {
        assert_eq!(NodeOptions::default().validate(), Ok(()));
        type Spoil = fn(&mut NodeOptions);
        fn s3(spoil: fn(&mut S3Options)) -> Option<S3Options> {
            let mut options = S3Options { bucket: "blobs".to_owned(), ..S3Options::default() };
            spoil(&mut options);
            Some(options)
        }
        let mut good = NodeOptions::default();
        good.blobs.s3 = s3(|_| {});
        assert_eq!(good.validate(), Ok(()));
        let cases: [(&str, Spoil); 18] = [
            ("resources", |o| o.resources = [("db".to_owned(), f64::NAN)].into()),
            ("resources", |o| o.resources = [("CPU".to_owned(), 1.0)].into()),
            ("placement.zone", |o| o.placement.zone = Some("rack 1".to_owned())),
            ("placement.full_percent", |o| o.placement.full_percent = 101),
            ("blobs.scrub_rate", |o| o.blobs.scrub_rate = 0),
            ("blobs.s3.bucket", |o| o.blobs.s3 = Some(S3Options::default())),
            ("blobs.s3.prefix", |o| o.blobs.s3 = s3(|s3| s3.prefix = "a/../b".to_owned())),
            ("blobs.s3.region", |o| o.blobs.s3 = s3(|s3| s3.region.clear())),
            ("blobs.s3.keys_file", |o| {
                o.blobs.s3 = s3(|s3| s3.keys_file = Some("credentials".into()));
            }),
            ("blobs.s3.endpoint", |o| {
                o.blobs.s3 = s3(|s3| s3.endpoint = Some("http://127.0.0.1:9".to_owned()));
            }),
            ("blobs.s3.endpoint", |o| {
                o.blobs.s3 = s3(|s3| s3.endpoint = Some("127.0.0.1:9".to_owned()));
            }),
            ("net.keep_alive", |o| o.net.keep_alive = o.net.silence / 3),
            ("consensus.tick", |o| o.consensus.tick = Duration::ZERO),
            ("consensus.session", |o| o.consensus.session = o.consensus.tick * 9),
            ("function.memory_percent", |o| o.function.memory_percent = Some(101)),
            ("memory.limit", |o| o.memory.limit = Some(2048)),
            ("function.busy_poll_percent", |o| o.function.busy_poll_percent = 1_001),
            ("gateway.requests", |o| o.gateway.requests = 0),
        ];
        for (field, spoil) in cases {
            let mut options = NodeOptions::default();
            spoil(&mut options);
            assert_eq!(options.validate().unwrap_err().field, field);
        }
    }

    #[test]
    fn files_is_an_alias_of_blobs() {
        let dir = tempfile::tempdir().unwrap();
        let load = |text: &str| {
            let path = dir.path().join("options.toml");
            std::fs::write(&path, text).unwrap();
            NodeOptions::load(&path)
        };
        let text = "[blobs]\ncopies = 2\n[blobs.s3]\nbucket = \"modules\"\n";
        let options = load(text).unwrap();
        assert_eq!(options.blobs.copies, 2);
        assert_eq!(load(&text.replace("blobs", "files")).unwrap(), options);
        let error = load(&text.replace("blobs.s3", "files.s3")).unwrap_err();
        assert!(error.to_string().contains("alias of `blobs`"), "{error}");
    }

    #[test]
    fn errors_name_the_file_and_the_field() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("o.toml");
        std::fs::write(&path, "[net]\nsilense = 3\n").unwrap();
        let text = NodeOptions::load(&path).unwrap_err().to_string();
        for part in ["o.toml", "silense", "silence", "line 2"] {
            assert!(text.contains(part), "no {part} in: {text}");
        }
        std::fs::write(&path, "[net]\nsilence = 100\n").unwrap();
        let text = NodeOptions::load(&path).unwrap_err().to_string();
        assert!(text.contains("o.toml") && text.contains("net.keep_alive"), "{text}");
        let text = NodeOptions::load(&dir.path().join("none.toml")).unwrap_err().to_string();
        assert!(text.contains("none.toml"), "{text}");
    }
}
