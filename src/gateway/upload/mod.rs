//! Parses and validates the limits, placement and settings of a function upload. [`package`]
//! handles its body, [`change`] merges it with the current settings, and [`deploy`] creates the
//! version.

pub(super) mod change;
pub(super) mod commit;
pub(super) mod deploy;
mod on_disconnect;
pub(super) mod package;
pub(super) mod pins;

use std::ops::RangeInclusive;

use faasm_api::calls::SETTINGS_HEADER;
use faasm_config::ca_bundle;
use faasm_config::units::{format_millis, format_size, parse_duration, parse_size};
use faasm_consensus::MemberView;
use faasm_consensus::membership::users::UserTable;
use faasm_instance::network::rules::NetworkRule;
use faasm_types::errno::Errno;
use faasm_types::id::{Name, NodeId};
use faasm_wire::function::{FunctionLimits, FunctionSettings, PlacementPolicy, UploadOptions};
use faasm_wire::module::{InvalidModule, check_format};
use http::HeaderMap;

use super::error::ApiError;
use crate::query;
use crate::user_query::parse_count;

/// Linear memory, in bytes. The minimum is one WebAssembly page.
const MEMORY_RANGE: RangeInclusive<u64> = (64 << 10)..=FunctionLimits::MAX_MEMORY;
/// Longer work should be split into calls, which can be rescheduled.
const RUN_TIME_RANGE_MS: RangeInclusive<u64> = 1..=(24 * 3_600_000);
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
                                  if_changed, unset, declared, preset, on_disconnect";

/// Parses the limits and placement of an upload. Omitted parameters take their defaults.
pub fn parse(query: Option<&str>) -> Result<(FunctionLimits, UploadOptions), ApiError> {
    parse_over(query, FunctionLimits::default(), UploadOptions::default())
}

/// Overrides limits and options with the parameters of a query.
pub fn parse_over(
    query: Option<&str>,
    mut limits: FunctionLimits,
    mut options: UploadOptions,
) -> Result<(FunctionLimits, UploadOptions), ApiError> {
    for (name, value) in query::parse(query)? {
        match name.as_str() {
            "memory" => limits.memory = size_in_range(&name, &value, &MEMORY_RANGE)?,
            "output" if is_stdout(&value) => {}
            "output" => {
                let rest: Vec<_> = value.split(',').filter(|part| !is_stdout(part)).collect();
                limits.output = size_in_range(&name, &rest.join(","), &OUTPUT_RANGE)?;
            }
            "log" => limits.log = size_in_range(&name, &value, &LOG_RANGE)?,
            "run_time" => limits.run_ms = parse_run_time(&value)?,
            "instances" => limits.instances = count_in_range(&name, &value, &INSTANCES_RANGE)?,
            // Part of the function's settings, and parsed separately.
            "threads" | "http" | "public" | "domain" | "on_disconnect" | "snapshot" => {}
            "keep_settings" | "if_changed" | "unset" | "declared" | "preset" => {}
            "retries" => options.retries = count_in_range(&name, &value, &RETRIES_RANGE)?,
            "policy" => options.policy = parse_policy(&value)?,
            "pin" => options.pin = parse_pins(&name, &value)?,
            _ => return Err(query::unknown_parameter(&name, ALLOWED_PARAMETERS)),
        }
    }
    Ok((limits, options))
}

/// Parses the function's settings. They are sent in a header because they may contain secrets, and
/// query strings are logged.
pub fn parse_settings(headers: &HeaderMap) -> Result<FunctionSettings, ApiError> {
    let Some(text) = headers.get(SETTINGS_HEADER) else { return Ok(FunctionSettings::default()) };
    let text = std::str::from_utf8(text.as_bytes()).map_err(|_| "not valid UTF-8".to_owned());
    let settings = text.and_then(FunctionSettings::from_request);
    settings
        .map_err(|reason| ApiError::invalid(format!("invalid {SETTINGS_HEADER} header: {reason}")))
}

/// Applies the parameters `http`, `public`, `domain` and `on_disconnect` to the settings.
pub fn parse_endpoint(
    query: Option<&str>,
    settings: &mut FunctionSettings,
) -> Result<(), ApiError> {
    for (name, value) in query::parse(query)? {
        match name.as_str() {
            "http" => settings.http = query::parse_bool(&name, &value)?,
            "public" => settings.public = query::parse_bool(&name, &value)?,
            "on_disconnect" => {
                let action = value.parse().map_err(|why| query::invalid_parameter(&name, why))?;
                settings.on_disconnect = Some(action);
            }
            "domain" => settings.domains.extend(value.split(',').map(str::to_owned)),
            _ => {}
        }
    }
    settings.normalize_domains().map_err(|reason| query::invalid_parameter("domain", reason))
}

/// Checks the combined settings of the header and the query, and normalizes the CA certificates.
pub fn check_settings(settings: &mut FunctionSettings) -> Result<(), ApiError> {
    if settings.lacks_http() {
        return Err(ApiError::invalid(
            "on_disconnect, public and domain apply only to endpoints; add http",
        ));
    }
    if !settings.ca_certificates.is_empty() {
        settings.ca_certificates = ca_bundle::normalize(&settings.ca_certificates)
            .map_err(|reason| ApiError::invalid(format!("invalid ca_certificates: {reason}")))?;
    }
    FunctionSettings::from_request(&settings.to_json()).map(drop).map_err(ApiError::invalid)
}

/// Checks that the user has been granted each domain.
pub fn check_domains(user: &Name, domains: &[String], users: &UserTable) -> Result<(), ApiError> {
    let denied = domains.iter().find(|domain| !users.may_serve_domain(user.as_str(), domain));
    let Some(domain) = denied else { return Ok(()) };
    let detail = format!(
        "functions of user {user} may not serve {domain}; an admin can allow it with \
         `faasm user set {user} --domain {domain}`"
    );
    Err(ApiError::new(Errno::Perm, detail))
}

pub fn parse_policy(value: &str) -> Result<PlacementPolicy, ApiError> {
    value.parse().map_err(|reason| query::invalid_parameter("policy", reason))
}

/// Parses a list of nodes: `n1,n2` or `1,2`.
pub fn parse_pins(name: &str, value: &str) -> Result<Vec<NodeId>, ApiError> {
    let nodes: Result<Vec<NodeId>, _> = value.split(',').map(str::parse).collect();
    let mut nodes = nodes.map_err(|reason| query::invalid_parameter(name, reason))?;
    nodes.sort_unstable();
    nodes.dedup();
    if nodes.len() > MAX_PINNED_NODES {
        let reason = format!("at most {MAX_PINNED_NODES} nodes are allowed");
        return Err(query::invalid_parameter(name, reason));
    }
    Ok(nodes)
}

/// Checks that every pinned node is a member. `members` is called only if there are pins.
pub fn check_pins(
    pins: &[NodeId],
    members: impl FnOnce() -> Vec<MemberView>,
) -> Result<(), ApiError> {
    if pins.is_empty() {
        return Ok(());
    }
    let members = members();
    let is_unknown = |pin: &&NodeId| !members.iter().any(|member| member.node == **pin);
    let Some(pin) = pins.iter().find(is_unknown) else { return Ok(()) };
    let known = members.iter().map(|member| member.node.to_string()).collect::<Vec<_>>().join(", ");
    Err(ApiError::invalid(format!("node {pin} is not in the cluster, whose nodes are {known}")))
}

/// Checks that each network rule is valid and is covered by one of the user's `allowed` rules.
/// `None` allows everything.
pub fn check_network(
    user: &Name,
    rules: &[String],
    allowed: impl FnOnce() -> Option<Vec<NetworkRule>>,
) -> Result<(), ApiError> {
    if rules.is_empty() {
        return Ok(());
    }
    let requested =
        NetworkRule::parse_all(rules).map_err(|reason| query::invalid_parameter("net", reason))?;
    let Some(allowed) = allowed() else { return Ok(()) };
    let is_allowed = |rule: &NetworkRule| allowed.iter().any(|permitted| permitted.covers(rule));
    let denied = requested.iter().zip(rules).find(|(rule, _)| !is_allowed(rule));
    let Some((_, text)) = denied else { return Ok(()) };
    let quoted = shlex::try_quote(text).unwrap_or_default();
    let detail = format!(
        "functions of user {user} may not connect to {text}; an admin can allow it with \
         `faasm user set {user} --net {quoted}`, or for all users with the setting function.network"
    );
    Err(ApiError::new(Errno::Perm, detail))
}

/// Cheaply rejects anything that is not a binary WebAssembly module.
pub fn check_module(bytes: &[u8]) -> Result<(), ApiError> {
    check_format(bytes).map_err(invalid_module_error)
}

pub fn invalid_module_error(reason: InvalidModule) -> ApiError {
    let code = if reason == InvalidModule::TooLarge { Errno::TooBig } else { Errno::Inval };
    ApiError::new(code, format!("the body {reason}"))
}

/// Whether the query has `output=stdout`.
pub fn wants_stdout(query: Option<&str>) -> Result<bool, ApiError> {
    let parameters = query::parse(query)?;
    Ok(parameters.iter().any(|(name, value)| name == "output" && value.split(',').any(is_stdout)))
}

/// Parses the last `threads` parameter, if any.
pub fn parse_threads(query: Option<&str>) -> Result<Option<u32>, ApiError> {
    let parameter = query::parse(query)?.into_iter().rfind(|(name, _)| name == "threads");
    parameter.map(|(name, value)| count_in_range(&name, &value, &THREADS_RANGE)).transpose()
}

/// Parses the last `snapshot` parameter, if any.
pub fn parse_snapshot(query: Option<&str>) -> Result<Option<bool>, ApiError> {
    let parameter = query::parse(query)?.into_iter().rfind(|(name, _)| name == "snapshot");
    parameter.map(|(name, value)| query::parse_bool(&name, &value)).transpose()
}

fn is_stdout(value: &str) -> bool {
    value.trim().eq_ignore_ascii_case("stdout")
}

fn size_in_range(name: &str, value: &str, range: &RangeInclusive<u64>) -> Result<u64, ApiError> {
    let size = parse_size(value).map_err(|reason| query::invalid_parameter(name, reason))?;
    check_range(name, size, range, format_size)
}

fn parse_run_time(value: &str) -> Result<u64, ApiError> {
    let time =
        parse_duration(value).map_err(|reason| query::invalid_parameter("run_time", reason))?;
    let millis = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    check_range("run_time", millis, &RUN_TIME_RANGE_MS, format_millis)
}

fn count_in_range(name: &str, value: &str, range: &RangeInclusive<u64>) -> Result<u32, ApiError> {
    let count = parse_count(name, value)?;
    check_range(name, u64::from(count), range, |count| count.to_string()).map(|_| count)
}

fn check_range(
    name: &str,
    value: u64,
    range: &RangeInclusive<u64>,
    display: fn(u64) -> String,
) -> Result<u64, ApiError> {
    if range.contains(&value) {
        return Ok(value);
    }
    let (min, max) = (display(*range.start()), display(*range.end()));
    let reason = format!("{} is outside the range {min} to {max}", display(value));
    Err(query::invalid_parameter(name, reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_parameter_is_taken() {
        let query = "memory=64MiB&run_time=10s&output=1MiB&log=0&instances=5\
                     &policy=spread&retries=2&pin=n2,1,2";
        let (limits, options) = parse(Some(query)).unwrap();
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
        assert_eq!(parse(None).unwrap(), (FunctionLimits::default(), UploadOptions::default()));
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
    fn pins_must_name_members() {
        let member = |id| MemberView {
            keys: Vec::new(),
            draining: false,
            node: NodeId(id),
            voter: true,
            leader: false,
            caught_up: None,
            quic: String::new(),
            http: String::new(),
            session: None,
        };
        let members = || vec![member(1), member(2)];
        assert_eq!(check_pins(&[NodeId(1), NodeId(2)], members), Ok(()));
        let error = check_pins(&[NodeId(1), NodeId(9)], members).unwrap_err();
        assert!(error.error().detail.contains("n9") && error.error().detail.contains("n1, n2"));
        assert_eq!(check_pins(&[], || panic!("asked without need")), Ok(()));
    }

    #[test]
    fn network_rules_must_be_allowed_for_the_user() {
        let alice = Name::new("alice").unwrap();
        let check = |rules: &[&str], allowed: Option<&[&str]>| {
            let rules: Vec<String> = rules.iter().map(|rule| (*rule).to_owned()).collect();
            let allowed = allowed.map(|rules| NetworkRule::parse_all(rules).unwrap());
            check_network(&alice, &rules, || allowed).map_err(|error| error.status().as_u16())
        };
        assert_eq!(check(&["*:443", "127.0.0.1:80"], None), Ok(()));
        assert_eq!(check(&["a.org:443"], Some(&["*:80", "*.org:443"])), Ok(()));
        assert_eq!(check(&["a.org:443", "127.0.0.1:80"], Some(&["*:*"])), Err(403));
        assert_eq!(check(&["a.org:443"], Some(&[])), Err(403));
        assert_eq!(check(&["a.org"], None), Err(400));
    }

    #[test]
    fn only_binary_modules_are_taken() {
        assert_eq!(check_module(b"\0asm\x01\0\0\0"), Ok(()));
        for bad in [&b""[..], b"(module)", b"\x7fELF"] {
            assert_eq!(check_module(bad).unwrap_err().status(), 400);
        }
    }

    #[test]
    fn errors_name_the_parameter_and_its_range() {
        let cases = [
            ("memory=5GiB", "64KiB to 4GiB"),
            ("memory=1", "64KiB to 4GiB"),
            ("memory=big", "KiB, MiB or GiB"),
            ("run_time=0ms", "1ms to 24h"),
            ("run_time=5", "ms, s, m or h"),
            ("output=2GiB", "0B to 1GiB"),
            ("instances=0", "1 to 100000"),
            ("retries=-1", "not a whole number"),
            ("policy=random", "bin-pack, spread or locality"),
            ("pin=n0", "node id"),
            ("pin=", "node id"),
        ];
        for (query, hint) in cases {
            let error = parse(Some(query)).unwrap_err();
            let name = query.split('=').next().unwrap();
            let detail = &error.error().detail;
            assert_eq!(error.status(), 400);
            assert!(detail.contains(name) && detail.contains(hint), "{query}: {detail}");
        }
        let error = parse(Some("memroy=1MiB")).unwrap_err();
        assert!(error.error().detail.contains("memory, run_time"));
    }
}
