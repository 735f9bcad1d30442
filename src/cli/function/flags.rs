//! The options of an upload, from the command line or from the `[upload]` table of a project.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::RangedI64ValueParser;
use clap::{Args, Command, FromArgMatches};
use faasm_api::function_config::SettingName;
use faasm_config::ca_bundle;
use faasm_config::units::{parse_duration, parse_size};
use faasm_types::id::{Name, NodeId};
use faasm_wire::actors::ActorMode;
use faasm_wire::calls::cpus::Cpus;
use faasm_wire::function::{FunctionSettings, PlacementPolicy, RetryCause};

use super::endpoint_flags::EndpointFlags;
use super::request::UploadRequest;
use crate::exit::{CliError, CliResult};
use crate::input::env_file;
use crate::input::values::parse_variable;

/// All options of an upload.
#[derive(Debug, Default, Args)]
pub struct UploadFlags {
    #[command(flatten)]
    function: FunctionFlags,
    /// Placement policy: bin-pack, spread or locality.
    #[arg(long, value_name = "P")]
    policy: Option<PlacementPolicy>,
    /// Set an environment variable; NAME alone passes its current value. Can be repeated.
    #[arg(long = "env", value_name = "NAME[=VALUE]")]
    environment: Vec<String>,
}

/// The upload options that `faasm run` does not take as options of its call.
#[derive(Debug, Default, Args)]
pub struct FunctionFlags {
    #[command(flatten)]
    endpoint: EndpointFlags,
    /// Run the function's initialisation once, at upload, and start every call from a snapshot of
    /// the result [default: true for Python, otherwise false].
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", hide_possible_values = true)]
    snapshot: Option<bool>,
    /// Run the function as actors, which keep their variables between messages: volatile, or
    /// durable to keep them when a node is lost.
    #[arg(long, value_name = "MODE")]
    actor: Option<ActorMode>,
    /// Memory limit of an instance, such as 64MiB.
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    memory: Option<u64>,
    /// Time limit of a call, such as 10s.
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    run_time: Option<Duration>,
    /// Maximum output size, or stdout to use the function's stdout as its output, or both:
    /// stdout,256MiB.
    #[arg(long, value_name = "SIZE|stdout", value_parser = parse_output_option, value_delimiter = ',')]
    output: Vec<OutputOption>,
    /// Maximum log size.
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    log: Option<u64>,
    /// Maximum number of concurrent instances per node.
    #[arg(long, value_name = "N")]
    instances: Option<u32>,
    /// Maximum number of the function's threads that run in parallel [default: the node's cores].
    #[arg(long, value_name = "N", value_parser = thread_count_parser())]
    threads: Option<u32>,
    /// Cores to reserve for each call, such as 2 or 0.5 [default: one, while the call computes].
    #[arg(long, value_name = "N")]
    cpus: Option<Cpus>,
    /// Memory to reserve for each call before it starts, such as 100MiB.
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    reserve_memory: Option<u64>,
    /// Number of retries if a call's node fails; calls then run at least once instead of at most
    /// once. For a durable actor: how often a failed one-way message or alarm is retried.
    #[arg(long, value_name = "N")]
    retries: Option<u32>,
    /// Additional causes for retrying durable calls, up to --retries times: failure, timeout. For a
    /// durable actor: the only causes.
    #[arg(long, value_name = "CAUSES", value_delimiter = ',')]
    retry_on: Vec<RetryCause>,
    /// Delay before such a retry, such as 1s; doubles with each attempt.
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    backoff: Option<Duration>,
    /// Retention time for the records, outputs and logs of durable calls, such as 7d [default: 1d].
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    keep: Option<Duration>,
    /// Run the function on these nodes only.
    #[arg(long, value_name = "N1,N2", value_delimiter = ',')]
    pin: Vec<NodeId>,
    /// File with environment variables, one per line; lines that start with # are ignored.
    #[arg(long, value_name = "FILE")]
    env_file: Option<PathBuf>,
    /// Set an environment variable whose value is never displayed. Can be repeated.
    #[arg(long = "secret", value_name = "NAME[=VALUE]")]
    secrets: Vec<String>,
    /// Set a variable to a secret stored with `faasm secret set`; NAME alone names both. Can be
    /// repeated.
    #[arg(long, value_name = "[VARIABLE=]NAME")]
    use_secret: Vec<String>,
    /// Allow connections to HOST:PORT, such as api.example.org:443, *.example.org:443,
    /// 10.1.0.0/16:5432/udp or *:443. Can be repeated; without a rule, the function has no network
    /// access.
    #[arg(long = "net", value_name = "RULE")]
    network: Vec<String>,
    /// CA certificates (PEM or DER) that the function's HTTPS requests trust, in addition to the
    /// system's. Can be repeated.
    #[arg(long, value_name = "FILE")]
    net_ca: Vec<PathBuf>,
    /// Initial working directory within the user's files.
    #[arg(long, value_name = "DIR")]
    dir: Option<String>,
    /// Resolution of the function's clocks, such as 1ms.
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    clock_resolution: Option<Duration>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OutputOption {
    Limit(u64),
    Stdout,
}

fn parse_output_option(text: &str) -> Result<OutputOption, String> {
    match text.trim() {
        word if word.eq_ignore_ascii_case("stdout") => Ok(OutputOption::Stdout),
        size => parse_size(size)
            .map(OutputOption::Limit)
            .map_err(|reason| format!("{reason}; `stdout` is also valid")),
    }
}

pub fn thread_count_parser() -> RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..=i64::from(FunctionSettings::MAX_THREADS))
}

impl UploadFlags {
    /// Parses a table whose keys are the option names without leading dashes. Paths are relative to
    /// `root`.
    pub fn from_table(table: &toml::Table, root: &Path) -> Result<Self, String> {
        let command = Self::augment_args(Command::new("upload").no_binary_name(true));
        let known: Vec<_> = command.get_arguments().filter_map(|arg| arg.get_long()).collect();
        let plain =
            |value: &toml::Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let mut words = Vec::new();
        for (key, value) in table {
            let option = key.replace('_', "-");
            if !known.contains(&option.as_str()) {
                return Err(format!("unknown key `{key}`; expected one of {}", known.join(", ")));
            }
            let values = match value {
                toml::Value::Array(list) => list.iter().map(plain).collect(),
                toml::Value::Table(pairs) => {
                    pairs.iter().map(|(name, value)| format!("{name}={}", plain(value))).collect()
                }
                one => vec![plain(one)],
            };
            words.extend(values.iter().map(|value| format!("--{option}={value}")));
        }
        let parsed =
            command.try_get_matches_from(words).and_then(|all| Self::from_arg_matches(&all));
        let mut flags = parsed.map_err(|error| {
            let text = error.to_string();
            text.lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned()
        })?;
        flags.function.env_file = flags.function.env_file.map(|file| root.join(file));
        for file in &mut flags.function.net_ca {
            *file = root.join(&*file);
        }
        Ok(flags)
    }

    /// Overrides the request with the options that are set.
    pub fn apply(&self, request: &mut UploadRequest) -> CliResult<()> {
        self.function.apply(request)?;
        request.parameters.extend(self.policy.map(|policy| ("policy", policy.to_string())));
        for text in &self.environment {
            request.settings.environment.extend([parse_variable("--env", text)?]);
        }
        Ok(())
    }
}

impl FunctionFlags {
    /// Overrides the request with the options that are set. Variables and network rules are added
    /// to the existing ones.
    pub fn apply(&self, request: &mut UploadRequest) -> CliResult<()> {
        let UploadRequest { parameters, settings, unset, .. } = request;
        let mut limits = self.output.iter().filter_map(|option| match option {
            OutputOption::Limit(bytes) => Some(*bytes),
            OutputOption::Stdout => None,
        });
        // In "1,5MiB", the comma is probably a decimal separator rather than a delimiter.
        let (output, None) = (limits.next(), limits.next()) else {
            return Err(CliError::usage("--output accepts only one size, such as 1.5MiB"));
        };
        let numbers = [
            ("memory", self.memory),
            ("reserve_memory", self.reserve_memory),
            ("output", output),
            ("log", self.log),
            ("instances", self.instances.map(u64::from)),
            ("retries", self.retries.map(u64::from)),
        ];
        for (name, value) in numbers {
            parameters.extend(value.map(|value| (name, value.to_string())));
        }
        parameters
            .extend(self.run_time.map(|time| ("run_time", format!("{}ms", time.as_millis()))));
        parameters.extend(self.cpus.map(|cpus| ("cpus", cpus.to_string())));
        parameters.extend(self.actor.map(|mode| ("actor", mode.to_string())));
        if !self.pin.is_empty() {
            let nodes: Vec<String> = self.pin.iter().map(NodeId::to_string).collect();
            parameters.insert("pin", nodes.join(","));
        }

        settings.stdout_is_output |= self.output.contains(&OutputOption::Stdout);
        if let Some(file) = &self.env_file {
            settings.environment.extend(env_file::read(file)?);
        }
        for text in &self.secrets {
            settings.secrets.extend([parse_variable("--secret", text)?]);
        }
        for text in &self.use_secret {
            let (variable, name) = text.split_once('=').unwrap_or((text, text));
            // The error does not quote the text, in case it is a value.
            let name = Name::new(name.trim()).map_err(|_| {
                CliError::usage(
                    "--use-secret takes the name of one of the function's user's secrets",
                )
            })?;
            settings.secret_refs.insert(variable.trim().to_owned(), name.to_string());
        }
        settings.network.extend_from_slice(&self.network);
        for file in &self.net_ca {
            settings.ca_certificates += &ca_bundle::read(file).map_err(|error| {
                CliError::usage(format!("--net-ca {}: {error}", file.display()))
            })?;
        }
        self.endpoint.apply(settings, unset);
        let may_be_default = [
            ("dir", self.dir.is_some()),
            ("clock-resolution", self.clock_resolution.is_some()),
            ("backoff", self.backoff.is_some()),
        ];
        let given = may_be_default.into_iter().filter(|(_, is_given)| *is_given);
        unset.extend(given.map(|(option, _)| SettingName::whole(option)));
        settings.snapshot = self.snapshot.or(settings.snapshot);
        if !self.retry_on.is_empty() {
            settings.retry_on.clone_from(&self.retry_on);
        }
        settings.threads = self.threads.unwrap_or(settings.threads);
        if let Some(dir) = &self.dir {
            settings.directory.clone_from(dir);
        }
        if let Some(step) = self.clock_resolution {
            settings.clock_resolution_ns = u64::try_from(step.as_nanos()).unwrap_or(u64::MAX);
        }
        if let Some(pause) = self.backoff {
            settings.backoff_ms = u64::try_from(pause.as_millis()).unwrap_or(u64::MAX);
        }
        if let Some(keep) = self.keep {
            // Round up to one second, because 0 means the default of one day.
            settings.keep_s = keep.as_secs().max(1);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use faasm_deploy::parse_limits;
    use faasm_wire::function::FunctionLimits;

    use super::*;
    use crate::client::upload_query;

    fn request(table: &str) -> UploadRequest {
        let flags = UploadFlags::from_table(&table.parse().unwrap(), Path::new("")).unwrap();
        let mut request = UploadRequest::default();
        flags.apply(&mut request).unwrap();
        request
    }

    #[test]
    fn the_gateway_reads_every_option_as_it_was_meant() {
        let request = request(
            "memory = '64MiB'\nrun-time = '10s'\noutput = 'stdout,2MiB'\nlog = 0\ninstances = 5\n\
             policy = 'spread'\nthreads = 3\nretries = 2\npin = ['n1', 3]",
        );
        let (limits, options) = parse_limits(Some(&upload_query(&request.query()))).unwrap();
        let expected = FunctionLimits {
            memory: 64 << 20,
            run_ms: 10_000,
            output: 2 << 20,
            log: 0,
            instances: 5,
        };
        assert_eq!(limits, expected);
        assert_eq!((options.policy, options.retries), (PlacementPolicy::Spread, 2));
        assert_eq!(options.pin, [NodeId(1), NodeId(3)]);
        assert!(request.settings.stdout_is_output);
        assert_eq!(request.settings.threads, 3);
    }

    #[test]
    fn a_manifest_declares_its_reservations() {
        let mut request = request("cpus = 0.5\nreserve-memory = '1KiB'");
        request.mark_declared();
        let expected = "cpus=0.5&reserve_memory=1024&declared=cpus&declared=reserve-memory";
        assert_eq!(upload_query(&request.query()), expected);
    }

    #[test]
    fn endpoint_options_can_be_overridden() {
        let mut request = request("http = true\npublic = true\ndomain = ['A.org.', 'b.org']");
        assert!(request.settings.http && request.settings.public);
        assert_eq!(request.settings.domains, ["a.org", "b.org"]);
        let flags = UploadFlags::from_table(&"http = false".parse().unwrap(), Path::new(""));
        flags.unwrap().apply(&mut request).unwrap();
        assert_eq!(request.settings, FunctionSettings::default());
    }

    #[test]
    fn snapshots_are_left_to_the_package_unless_specified() {
        assert_eq!(request("").settings.snapshot, None);
        assert_eq!(request("snapshot = true").settings.snapshot, Some(true));
        assert_eq!(request("snapshot = false").settings.snapshot, Some(false));
    }

    #[test]
    fn without_options_the_query_is_empty() {
        assert_eq!(upload_query(&request("").query()), "");
    }
}
