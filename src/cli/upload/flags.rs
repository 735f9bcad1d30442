//! The options of an upload, from a command line or from the table `[upload]` of a project.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::RangedI64ValueParser;
use clap::{Args, Command, FromArgMatches};

use super::request::UploadRequest;
use crate::cli::env_file;
use crate::cli::exit::{CliError, ExitCodes};
use crate::cli::functions::variable;
use crate::config::units::{parse_duration, parse_size};
use crate::id::NodeId;
use crate::wire::function::{FunctionSettings, PlacementPolicy, RetryCause};

/// All options of an upload.
#[derive(Debug, Default, Args)]
pub struct UploadFlags {
    #[command(flatten)]
    function: FunctionFlags,
    /// How a node is chosen: bin-pack, spread or locality.
    #[arg(long, value_name = "P")]
    policy: Option<PlacementPolicy>,
    /// A variable of its environment; NAME alone has the value that it has here. Any number.
    #[arg(long = "env", value_name = "NAME[=VALUE]")]
    environment: Vec<String>,
}

/// Those of them that a single call does not have too.
#[derive(Debug, Default, Args)]
pub struct FunctionFlags {
    /// Memory of an instance, as in 64MiB.
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    memory: Option<u64>,
    /// Longest run of one call, as in 10s.
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    run_time: Option<Duration>,
    /// Largest output; or stdout: what it prints there is its output. Both as in stdout,256MiB.
    #[arg(long, value_name = "SIZE|stdout", value_parser = output_option, value_delimiter = ',')]
    output: Vec<OutputOption>,
    /// Largest log.
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    log: Option<u64>,
    /// Most instances at once on one node.
    #[arg(long, value_name = "N")]
    instances: Option<u32>,
    /// How many of its threads may run at once; without this as many as the node has cores.
    #[arg(long, value_name = "N", value_parser = thread_count())]
    threads: Option<u32>,
    /// How often a call runs again when its node dies: then at least once instead of at most once.
    #[arg(long, value_name = "N")]
    retries: Option<u32>,
    /// After what else calls that were accepted are tried again, as often: failure, timeout.
    #[arg(long, value_name = "CAUSES", value_delimiter = ',')]
    retry_on: Vec<RetryCause>,
    /// Pause before such a retry, as in 1s; it doubles with each.
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    backoff: Option<Duration>,
    /// How long records, outputs and logs of accepted calls are kept, as in 7d; a day without this.
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    keep: Option<Duration>,
    /// The only nodes that may run it.
    #[arg(long, value_name = "N1,N2", value_delimiter = ',')]
    pin: Vec<NodeId>,
    /// A file with variables of its environment, a line each; lines that begin with # count for nothing.
    #[arg(long, value_name = "FILE")]
    env_file: Option<PathBuf>,
    /// A variable whose value nobody is shown. Any number.
    #[arg(long = "secret", value_name = "NAME[=VALUE]")]
    secrets: Vec<String>,
    /// What it may connect to, as HOST:PORT: api.example.org:443, *.example.org:443, 10.1.0.0/16:5432/udp, *:443.
    /// Any number; without one it reaches nothing.
    #[arg(long = "net", value_name = "RULE")]
    network: Vec<String>,
    /// The folder of the user's files in which it begins.
    #[arg(long, value_name = "FOLDER")]
    dir: Option<String>,
    /// The finest step of its clocks, as in 1ms.
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    clock_resolution: Option<Duration>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OutputOption {
    Limit(u64),
    Stdout,
}

fn output_option(text: &str) -> Result<OutputOption, String> {
    match text.trim() {
        word if word.eq_ignore_ascii_case("stdout") => Ok(OutputOption::Stdout),
        size => {
            parse_size(size).map(OutputOption::Limit).map_err(|why| format!("{why}; or stdout"))
        }
    }
}

/// Reads the value of `--threads`.
pub fn thread_count() -> RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..=i64::from(FunctionSettings::MAX_THREADS))
}

impl UploadFlags {
    /// Reads a table whose keys are the options without their dashes; paths are from `root`.
    pub fn of_table(table: &toml::Table, root: &Path) -> Result<Self, String> {
        let command = Self::augment_args(Command::new("upload").no_binary_name(true));
        let known: Vec<_> = command.get_arguments().filter_map(|arg| arg.get_long()).collect();
        let plain =
            |value: &toml::Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let mut words = Vec::new();
        for (key, value) in table {
            let option = key.replace('_', "-");
            if !known.contains(&option.as_str()) {
                return Err(format!("unknown key `{key}`: use {}", known.join(", ")));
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
        Ok(flags)
    }

    /// Sets what is given, over what the request has.
    pub fn apply(&self, request: &mut UploadRequest) -> Result<(), CliError> {
        self.function.apply(request)?;
        request.parameters.extend(self.policy.map(|policy| ("policy", policy.to_string())));
        for text in &self.environment {
            request.settings.environment.extend([variable("--env", text)?]);
        }
        Ok(())
    }
}

impl FunctionFlags {
    /// Sets what is given, over what the request has. Variables and rules are added.
    pub fn apply(&self, request: &mut UploadRequest) -> Result<(), CliError> {
        let UploadRequest { parameters, settings } = request;
        let mut limits = self.output.iter().filter_map(|option| match option {
            OutputOption::Limit(bytes) => Some(*bytes),
            OutputOption::Stdout => None,
        });
        // In 1,5MiB the comma is not meant to part two values.
        let (output, None) = (limits.next(), limits.next()) else {
            return Err(CliError::new(ExitCodes::Usage, "--output takes one size, as in 1.5MiB"));
        };
        let numbers = [
            ("memory", self.memory),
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
        if !self.pin.is_empty() {
            let nodes: Vec<String> = self.pin.iter().map(NodeId::to_string).collect();
            parameters.insert("pin", nodes.join(","));
        }

        settings.stdout_is_output |= self.output.contains(&OutputOption::Stdout);
        if let Some(file) = &self.env_file {
            settings.environment.extend(env_file::read(file)?);
        }
        for text in &self.secrets {
            settings.secrets.extend([variable("--secret", text)?]);
        }
        settings.network.extend_from_slice(&self.network);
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
            // Less than a second is kept for one: 0 stands for a day.
            settings.keep_s = keep.as_secs().max(1);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::client::upload_query;
    use crate::gateway::upload;
    use crate::wire::function::FunctionLimits;

    fn request(table: &str) -> UploadRequest {
        let flags = UploadFlags::of_table(&table.parse().unwrap(), Path::new("")).unwrap();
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
        let (limits, options) = upload::parse(Some(&upload_query(&request.parameters))).unwrap();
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
    fn without_options_the_query_is_empty() {
        assert_eq!(upload_query(&request("").parameters), "");
    }
}
