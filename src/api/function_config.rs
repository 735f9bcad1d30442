//! What a user can configure of a function, as a list of settings that are named after the options
//! of `faasm upload`. The gateway and the command line use it to show, compare and unset them.

use std::collections::HashSet;
use std::fmt;
use std::str::FromStr;

use faasm_config::units::{format_millis, format_size};
use faasm_wire::function::domain;
use faasm_wire::function::{
    FunctionEntry, FunctionLimits, FunctionSettings, RetryCause, UploadOptions,
};

/// The options that have one value.
const SINGLE: [&str; 21] = [
    "memory",
    "run-time",
    "log",
    "instances",
    "threads",
    "cpus",
    "reserve-memory",
    "policy",
    "pin",
    "retries",
    "retry-on",
    "backoff",
    "keep",
    "dir",
    "clock-resolution",
    "net-ca",
    "http",
    "public",
    "on-disconnect",
    "snapshot",
    "actor",
];
/// The options that have several items.
const MULTIPLE: [&str; 6] = ["output", "env", "secret", "use-secret", "net", "domain"];
/// The size limit of the names that a version records as declared, which are part of a log entry.
const MAX_DECLARED_BYTES: usize = 1 << 10;

/// An option, such as `memory` or `env`, or one item of it, such as `env=HOME`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SettingName {
    pub option: &'static str,
    pub item: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSettingName {
    #[error(
        "unknown setting `{0}`; expected one of {all}",
        all = [&SINGLE[..], &MULTIPLE[..]].concat().join(", ")
    )]
    Unknown(String),
    #[error("`{0}` has only one value, so specify it without `=`")]
    NoItems(&'static str),
    #[error("expected `output`, `output=size` or `output=stdout`")]
    Output,
    #[error(transparent)]
    Domain(#[from] domain::InvalidDomain),
}

impl SettingName {
    pub fn whole(option: &'static str) -> Self {
        debug_assert!(SINGLE.contains(&option) || MULTIPLE.contains(&option), "unknown option");
        Self { option, item: None }
    }

    pub fn item(option: &'static str, item: &str) -> Self {
        Self { option, item: Some(item.to_owned()) }
    }

    /// Returns names that cover at least `names` and fit in a log entry. If there are too many, each
    /// option with the most items is named as a whole.
    pub fn abbreviate(mut names: Vec<Self>) -> Vec<Self> {
        let bytes = |name: &Self| serde_json::Value::from(name.to_string()).to_string().len() + 1;
        names.sort();
        names.dedup();
        while names.iter().map(bytes).sum::<usize>() > MAX_DECLARED_BYTES {
            let of = |option: &str| -> usize {
                names.iter().filter(|name| name.option == option).map(bytes).sum()
            };
            let largest = MULTIPLE.into_iter().max_by_key(|option| of(option));
            let largest = largest.expect("there are options with items");
            names.retain(|name| name.option != largest);
            names.push(Self::whole(largest));
        }
        names
    }
}

impl FromStr for SettingName {
    type Err = InvalidSettingName;

    fn from_str(text: &str) -> Result<Self, InvalidSettingName> {
        let (word, item) = text.split_once('=').map_or((text, None), |(a, b)| (a, Some(b.trim())));
        let word = word.trim().trim_start_matches('-').to_ascii_lowercase().replace('_', "-");
        let option = SINGLE.into_iter().chain(MULTIPLE).find(|option| *option == word);
        let unknown = || InvalidSettingName::Unknown(word.chars().take(40).collect());
        let option = option.ok_or_else(unknown)?;
        let item = match (option, item) {
            (_, None) => None,
            (_, Some(_)) if SINGLE.contains(&option) => {
                return Err(InvalidSettingName::NoItems(option));
            }
            ("output", Some(item)) => match item.to_ascii_lowercase() {
                item if item == "size" || item == "stdout" => Some(item),
                _ => return Err(InvalidSettingName::Output),
            },
            ("domain", Some(item)) => Some(domain::normalize(item)?),
            (_, Some(item)) => Some(item.to_owned()),
        };
        Ok(Self { option, item })
    }
}

impl fmt::Display for SettingName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.option)?;
        self.item.iter().try_for_each(|item| write!(f, "={item}"))
    }
}

/// A setting and its value, which is never that of a secret.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Setting {
    pub name: SettingName,
    /// Empty for a switch that is on, and for an item that is only a name.
    pub value: String,
}

impl Setting {
    /// A short description, such as `retries 2` or `env HOME`. It omits the values of variables.
    pub fn label(&self) -> String {
        let SettingName { option, item } = &self.name;
        match (*option, item.as_deref()) {
            ("snapshot", _) => format!("snapshot={}", self.value),
            ("output", Some("size")) => format!("output {}", self.value),
            (_, Some(item)) => format!("{option} {item}"),
            _ if self.value.is_empty() || *option == "net-ca" => (*option).to_owned(),
            _ => format!("{option} {}", self.value),
        }
    }
}

/// The limits, options and settings of a function, without the fields that only the server sets.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FunctionConfig {
    pub limits: FunctionLimits,
    pub options: UploadOptions,
    pub settings: FunctionSettings,
}

impl FunctionConfig {
    /// The configuration with which a version runs.
    pub fn effective(entry: &FunctionEntry) -> Self {
        let settings = entry.settings.without_server_fields();
        Self { limits: entry.limits.clone(), options: entry.options.clone(), settings }
    }

    /// The configuration that a version was given, without what its package provides by default.
    pub fn of(entry: &FunctionEntry) -> Self {
        let mut config = Self::effective(entry);
        let is_default = entry.package_defaults().stdout_is_output && !config.settings.http;
        config.settings.stdout_is_output &= !is_default;
        config
    }

    /// The limits, the policy and the retries, and those other settings that are set.
    pub fn list(&self) -> Vec<Setting> {
        let Self { limits, options, settings } = self;
        let mut list = Vec::new();
        let mut add = |option, is_set: bool, value: String| {
            list.extend(is_set.then(|| Setting { name: SettingName::whole(option), value }));
        };
        let pin: Vec<_> = options.pin.iter().map(ToString::to_string).collect();
        let causes = settings.retry_on.iter().map(|cause| match cause {
            RetryCause::Failure => "failure",
            RetryCause::Timeout => "timeout",
        });
        let certificates = settings.ca_certificates.matches("BEGIN CERTIFICATE").count();
        let resolution = std::time::Duration::from_nanos(settings.clock_resolution_ns);
        add("memory", true, format_size(limits.memory));
        add("run-time", true, format_millis(limits.run_ms));
        add("log", true, format_size(limits.log));
        add("instances", true, limits.instances.to_string());
        add("threads", settings.threads > 0, settings.threads.to_string());
        if let Some(cpus) = settings.cpus {
            add("cpus", true, cpus.to_string());
        }
        add("reserve-memory", settings.reserve_memory > 0, format_size(settings.reserve_memory));
        add("policy", true, options.policy.to_string());
        add("pin", !pin.is_empty(), pin.join(","));
        add("retries", true, options.retries.to_string());
        add("retry-on", !settings.retry_on.is_empty(), Vec::from_iter(causes).join(","));
        add("backoff", settings.backoff_ms > 0, format_millis(settings.backoff_ms));
        add("keep", settings.keep_s > 0, format_millis(settings.keep_s.saturating_mul(1000)));
        add("dir", !settings.directory.is_empty(), settings.directory.clone());
        add("clock-resolution", !resolution.is_zero(), format!("{resolution:?}"));
        add("net-ca", certificates > 0, faasm_util::plural::counted(certificates, "certificate"));
        if let Some(mode) = settings.actor {
            add("actor", true, mode.to_string());
        }
        add("http", settings.http, String::new());
        add("public", settings.public, String::new());
        if let Some(action) = settings.on_disconnect {
            add("on-disconnect", true, action.name().to_owned());
        }
        add("snapshot", settings.snapshot.is_some(), (settings.snapshot == Some(true)).to_string());
        let mut add = |option, item: &str, value: &str| {
            list.push(Setting { name: SettingName::item(option, item), value: value.to_owned() });
        };
        add("output", "size", &format_size(limits.output));
        if settings.stdout_is_output {
            add("output", "stdout", "");
        }
        settings.environment.iter().for_each(|(name, value)| add("env", name, value));
        settings.secrets.keys().for_each(|name| add("secret", name, ""));
        settings.secret_refs.iter().for_each(|(name, secret)| add("use-secret", name, secret));
        settings.network.iter().for_each(|rule| add("net", rule, ""));
        settings.domains.iter().for_each(|name| add("domain", name, ""));
        list
    }

    /// The settings that differ from their defaults.
    pub fn customized(&self) -> Vec<Setting> {
        let defaults = Self::default().list();
        self.list().into_iter().filter(|setting| !defaults.contains(setting)).collect()
    }

    /// The labels of the settings that are customized here but not in `other`.
    pub fn absent_from(&self, other: &Self) -> Vec<String> {
        let others = other.customized().into_iter().map(|setting| setting.name);
        let others: HashSet<_> = others.collect();
        let absent = self.customized().into_iter().filter(|own| !others.contains(&own.name));
        absent.map(|setting| setting.label()).collect()
    }

    /// The labels of the settings that are customized here, and absent or different in `other`.
    pub fn differing_from(&self, other: &Self) -> Vec<String> {
        let others: HashSet<_> = other.customized().into_iter().collect();
        let differing = self.customized().into_iter().filter(|own| !others.contains(own));
        differing.map(|setting| setting.label()).collect()
    }

    /// Restores the default of a setting.
    pub fn unset(&mut self, name: &SettingName) {
        let (Self { limits, options, settings }, default) = (self, Self::default());
        let stays = |item: &str| name.item.as_deref().is_some_and(|named| named != item.trim());
        match name.option {
            "memory" => limits.memory = default.limits.memory,
            "run-time" => limits.run_ms = default.limits.run_ms,
            "log" => limits.log = default.limits.log,
            "instances" => limits.instances = default.limits.instances,
            "threads" => settings.threads = 0,
            "cpus" => settings.cpus = None,
            "reserve-memory" => settings.reserve_memory = 0,
            "policy" => options.policy = default.options.policy,
            "pin" => options.pin.clear(),
            "retries" => options.retries = 0,
            "retry-on" => settings.retry_on.clear(),
            "backoff" => settings.backoff_ms = 0,
            "keep" => settings.keep_s = 0,
            "dir" => settings.directory.clear(),
            "clock-resolution" => settings.clock_resolution_ns = 0,
            "net-ca" => settings.ca_certificates.clear(),
            "http" => settings.http = false,
            "public" => settings.public = false,
            "on-disconnect" => settings.on_disconnect = None,
            "snapshot" => settings.snapshot = None,
            "actor" => settings.actor = None,
            "output" => {
                settings.stdout_is_output &= stays("stdout");
                if !stays("size") {
                    limits.output = default.limits.output;
                }
            }
            "env" => settings.environment.retain(|variable, _| stays(variable)),
            "secret" => settings.secrets.retain(|variable, _| stays(variable)),
            "use-secret" => settings.secret_refs.retain(|variable, _| stays(variable)),
            "net" => settings.network.retain(|rule| stays(rule)),
            "domain" => settings.domains.retain(|domain| stays(domain)),
            other => unreachable!("`{other}` is not in the lists of options"),
        }
    }
}

#[cfg(test)]
mod tests {
    use faasm_types::id::NodeId;
    use faasm_wire::function::PlacementPolicy;

    use super::*;

    /// A configuration in which nothing has its default.
    fn customized() -> FunctionConfig {
        let settings = r#"{"environment":{"A":"1","B":"2"},"secrets":{"KEY":"hidden"},
            "directory":"run","network":["a.org:443"],"clock_resolution_ns":1000,"keep_s":60,
            "retry_on":["failure"],"backoff_ms":5,"stdout_is_output":true,"threads":2,"http":true,
            "public":true,"domains":["a.org"],"ca_certificates":"BEGIN CERTIFICATE",
            "snapshot":false,"on_disconnect":"finish","secret_refs":{"TOKEN":"stored"},
            "cpus":0.5,"reserve_memory":1024,"actor":"durable"}"#;
        let policy = PlacementPolicy::Spread;
        FunctionConfig {
            limits: FunctionLimits { memory: 1 << 20, run_ms: 1, output: 1, log: 1, instances: 1 },
            options: UploadOptions { policy, retries: 2, pin: vec![NodeId(1)] },
            settings: FunctionSettings::from_request(settings).unwrap(),
        }
    }

    #[test]
    fn each_listed_setting_can_be_unset_alone() {
        let (original, mut stripped) = (customized(), customized());
        for setting in original.customized() {
            assert!(!format!("{setting:?}").contains("hidden"));
            let name: SettingName = setting.name.to_string().parse().unwrap();
            let mut config = original.clone();
            config.unset(&name);
            assert_eq!(original.absent_from(&config), [setting.label()]);
            stripped.unset(&name);
        }
        assert_eq!(stripped, FunctionConfig::default());
    }

    #[test]
    fn names_are_accepted_in_the_spellings_of_flags_and_manifests() {
        for text in ["run-time", "--run-time", " RUN_TIME "] {
            assert_eq!(text.parse(), Ok(SettingName::whole("run-time")));
        }
        assert_eq!("domain=A.org.".parse(), Ok(SettingName::item("domain", "a.org")));
        for text in ["", "memroy", "memory=1", "output=2MiB"] {
            assert!(text.parse::<SettingName>().is_err(), "{text}");
        }
    }

    #[test]
    fn too_many_items_are_abbreviated_to_their_option() {
        let secret = SettingName::item("secret", "KEY");
        let variables = (0..200).map(|number| SettingName::item("env", &format!("V{number}")));
        let names = SettingName::abbreviate(variables.chain([secret.clone()]).collect());
        assert_eq!(names, [secret, SettingName::whole("env")]);
    }
}
