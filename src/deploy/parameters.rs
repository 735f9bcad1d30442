//! Parses and validates the limits, placement and settings that a request gives a function.

use std::ops::RangeInclusive;

use faasm_api::function_config::FunctionConfig;
use faasm_api::query::{self, QueryError, parse_count};
use faasm_config::ca_bundle;
use faasm_config::units::{format_millis, format_size, parse_duration, parse_size};
use faasm_types::id::NodeId;
use faasm_wire::calls::cpus::Cpus;
use faasm_wire::function::{FunctionLimits, FunctionSettings, PlacementPolicy, UploadOptions};

use crate::error::SettingsError;

/// Linear memory, in bytes. The minimum is one WebAssembly page.
const MEMORY_RANGE: RangeInclusive<u64> = (64 << 10)..=FunctionLimits::MAX_MEMORY;
/// Up to the longest deadline of a job. That of any other call is at most a day.
const RUN_TIME_RANGE_MS: RangeInclusive<u64> = 1..=(365 * 24 * 3_600_000);
/// Output is kept in memory until it is fetched.
const OUTPUT_RANGE: RangeInclusive<u64> = 0..=(1 << 30);
/// The log is kept in memory with the call record.
const LOG_RANGE: RangeInclusive<u64> = 0..=(64 << 20);
/// Instances of one function on one node.
const INSTANCES_RANGE: RangeInclusive<u64> = 1..=100_000;
/// Concurrent threads of one call.
const THREADS_RANGE: RangeInclusive<u64> = 1..=FunctionSettings::MAX_THREADS as u64;
/// Attempts after the first. Bounded, so that a call that crashes its node eventually fails.
const RETRIES_RANGE: RangeInclusive<u64> = 0..=100;
const MAX_PINNED_NODES: usize = 64;

const ALLOWED_PARAMETERS: &str = "memory, run_time, output, log, instances, threads, policy, \
                                  retries, pin, http, public, domain, snapshot, keep_settings, \
                                  if_changed, unset, declared, preset, on_disconnect, cpus, \
                                  reserve_memory, actor";

/// Parses the limits and placement of an upload. Omitted parameters take their defaults.
pub fn parse_limits(query: Option<&str>) -> Result<(FunctionLimits, UploadOptions), QueryError> {
    let mut config = FunctionConfig::default();
    apply_limits(&query::parse(query)?, &mut config)?;
    Ok((config.limits, config.options))
}

/// Overrides the limits and placement with the parameters of a query, and rejects unknown ones.
pub fn apply_limits(
    parameters: &[(String, String)],
    config: &mut FunctionConfig,
) -> Result<(), QueryError> {
    let FunctionConfig { limits, options, .. } = config;
    for (name, value) in parameters {
        match name.as_str() {
            "memory" => limits.memory = size_in_range(name, value, &MEMORY_RANGE)?,
            "output" if is_stdout(value) => {}
            "output" => {
                let rest: Vec<_> = value.split(',').filter(|part| !is_stdout(part)).collect();
                limits.output = size_in_range(name, &rest.join(","), &OUTPUT_RANGE)?;
            }
            "log" => limits.log = size_in_range(name, value, &LOG_RANGE)?,
            "run_time" => limits.run_ms = parse_run_time(value)?,
            "instances" => limits.instances = count_in_range(name, value, &INSTANCES_RANGE)?,
            "retries" => options.retries = count_in_range(name, value, &RETRIES_RANGE)?,
            "policy" => options.policy = parse_policy(value)?,
            "pin" => options.pin = parse_pins(name, value)?,
            "threads" | "http" | "public" | "domain" | "on_disconnect" | "snapshot" => {}
            "cpus" | "reserve_memory" | "actor" => {}
            // These say how the change is applied.
            "keep_settings" | "if_changed" | "unset" | "declared" | "preset" => {}
            _ => return Err(QueryError::Unknown(name.clone(), ALLOWED_PARAMETERS.into())),
        }
    }
    Ok(())
}

/// Overrides settings with the parameters of a query.
pub fn apply_settings(
    parameters: &[(String, String)],
    settings: &mut FunctionSettings,
) -> Result<(), QueryError> {
    let last = |wanted: &str| parameters.iter().rfind(|(name, _)| name == wanted);
    if let Some((name, value)) = last("threads") {
        settings.threads = count_in_range(name, value, &THREADS_RANGE)?;
    }
    if let Some((name, value)) = last("snapshot") {
        settings.snapshot = Some(query::parse_bool(name, value)?);
    }
    for (name, value) in parameters {
        match name.as_str() {
            "output" => settings.stdout_is_output |= value.split(',').any(is_stdout),
            "cpus" => settings.cpus = Some(parse_cpus(value)?),
            "reserve_memory" => settings.reserve_memory = parse_call_memory(name, value)?,
            "actor" => {
                let mode = value.parse().map_err(|why| QueryError::invalid(name, why))?;
                settings.actor = Some(mode);
            }
            "http" => settings.http = query::parse_bool(name, value)?,
            "public" => settings.public = query::parse_bool(name, value)?,
            "on_disconnect" => {
                let action = value.parse().map_err(|why| QueryError::invalid(name, why))?;
                settings.on_disconnect = Some(action);
            }
            "domain" => settings.domains.extend(value.split(',').map(str::to_owned)),
            _ => {}
        }
    }
    settings.normalize_domains().map_err(|reason| QueryError::invalid("domain", reason))
}

/// Parses the function's settings. They are sent in a header because they may contain secrets, and
/// query strings are logged.
pub fn parse_settings(header: Option<&[u8]>) -> Result<FunctionSettings, SettingsError> {
    let Some(text) = header else { return Ok(FunctionSettings::default()) };
    let text = std::str::from_utf8(text).map_err(|_| SettingsError::HeaderNotUtf8)?;
    FunctionSettings::from_request(text).map_err(SettingsError::Header)
}

/// Checks the combined settings of the header and the query, and normalizes the CA certificates.
pub fn check_settings(settings: &mut FunctionSettings) -> Result<(), SettingsError> {
    if settings.lacks_http() {
        return Err(SettingsError::NotAnEndpoint);
    }
    if !settings.ca_certificates.is_empty() {
        settings.ca_certificates = ca_bundle::normalize(&settings.ca_certificates)
            .map_err(|reason| SettingsError::Certificates(reason.to_string()))?;
    }
    FunctionSettings::from_request(&settings.to_json()).map(drop).map_err(SettingsError::Merged)
}

pub fn parse_policy(value: &str) -> Result<PlacementPolicy, QueryError> {
    value.parse().map_err(|reason| QueryError::invalid("policy", reason))
}

pub fn parse_cpus(value: &str) -> Result<Cpus, QueryError> {
    value.parse().map_err(|reason| QueryError::invalid("cpus", reason))
}

/// Parses a reservation or an estimate of the memory of one call.
pub fn parse_call_memory(name: &str, value: &str) -> Result<u64, QueryError> {
    size_in_range(name, value, &(0..=FunctionLimits::MAX_MEMORY))
}

/// Parses a list of nodes: `n1,n2` or `1,2`.
pub fn parse_pins(name: &str, value: &str) -> Result<Vec<NodeId>, QueryError> {
    let nodes: Result<Vec<NodeId>, _> = value.split(',').map(str::parse).collect();
    let mut nodes = nodes.map_err(|reason| QueryError::invalid(name, reason))?;
    nodes.sort_unstable();
    nodes.dedup();
    if nodes.len() > MAX_PINNED_NODES {
        let reason = format!("at most {MAX_PINNED_NODES} nodes are allowed");
        return Err(QueryError::invalid(name, reason));
    }
    Ok(nodes)
}

fn is_stdout(value: &str) -> bool {
    value.trim().eq_ignore_ascii_case("stdout")
}

fn size_in_range(name: &str, value: &str, range: &RangeInclusive<u64>) -> Result<u64, QueryError> {
    let size = parse_size(value).map_err(|reason| QueryError::invalid(name, reason))?;
    check_range(name, size, range, format_size)
}

fn parse_run_time(value: &str) -> Result<u64, QueryError> {
    let time = parse_duration(value).map_err(|reason| QueryError::invalid("run_time", reason))?;
    let millis = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    check_range("run_time", millis, &RUN_TIME_RANGE_MS, format_millis)
}

fn count_in_range(name: &str, value: &str, range: &RangeInclusive<u64>) -> Result<u32, QueryError> {
    let count = parse_count(name, value)?;
    check_range(name, u64::from(count), range, |count| count.to_string()).map(|_| count)
}

fn check_range(
    name: &str,
    value: u64,
    range: &RangeInclusive<u64>,
    display: fn(u64) -> String,
) -> Result<u64, QueryError> {
    if range.contains(&value) {
        return Ok(value);
    }
    let (min, max) = (display(*range.start()), display(*range.end()));
    let reason = format!("{} is outside the range {min} to {max}", display(value));
    Err(QueryError::invalid(name, reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_parameter_is_taken() {
        let query = "memory=64MiB&run_time=10s&output=1MiB&log=0&instances=5\
                     &policy=spread&retries=2&pin=n2,1,2";
        let (limits, options) = parse_limits(Some(query)).unwrap();
        let expected = FunctionLimits {
            memory: 64 << 20,
            run_ms: 10_000,
            output: 1 << 20,
            log: 0,
            instances: 5,
        };
        assert_eq!(limits, expected);
        let pin = vec![NodeId(1), NodeId(2)];
        assert_eq!(options, UploadOptions { policy: PlacementPolicy::Spread, retries: 2, pin });
        assert_eq!(
            parse_limits(None).unwrap(),
            (FunctionLimits::default(), UploadOptions::default())
        );
    }

    #[test]
    fn defaults_are_within_their_own_ranges() {
        let limits = FunctionLimits::default();
        assert!(MEMORY_RANGE.contains(&limits.memory));
        assert!(OUTPUT_RANGE.contains(&limits.output) && LOG_RANGE.contains(&limits.log));
        assert!(RUN_TIME_RANGE_MS.contains(&limits.run_ms));
        assert!(INSTANCES_RANGE.contains(&u64::from(limits.instances)));
    }

    #[test]
    fn errors_name_the_parameter_and_its_range() {
        let cases = [
            ("memory=5GiB", "64KiB to 4GiB"),
            ("memory=1", "64KiB to 4GiB"),
            ("memory=big", "KiB, MiB or GiB"),
            ("run_time=0ms", "1ms to 8760h"),
            ("run_time=5", "ms, s, m or h"),
            ("output=2GiB", "0B to 1GiB"),
            ("instances=0", "1 to 100000"),
            ("retries=-1", "not a whole number"),
            ("policy=random", "bin-pack, spread or locality"),
            ("pin=n0", "node id"),
            ("pin=", "node id"),
        ];
        for (query, hint) in cases {
            let error = parse_limits(Some(query)).unwrap_err();
            let name = query.split('=').next().unwrap();
            let detail = error.to_string();
            assert!(matches!(error, QueryError::Invalid { .. }));
            assert!(detail.contains(name) && detail.contains(hint), "{query}: {detail}");
        }
        let error = parse_limits(Some("memroy=1MiB")).unwrap_err();
        assert!(error.to_string().contains("memory, run_time"));
    }
}
