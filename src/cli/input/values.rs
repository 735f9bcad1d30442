//! Parses the option values that several commands share.

use std::time::Duration;

use faasm_calls::{MAX_DEADLINE, MAX_JOB_DEADLINE};
use faasm_config::units::parse_duration;

use crate::exit::{CliError, CliResult};

/// Parses `NAME=value`, or `NAME` to forward the local value.
pub fn parse_variable(option: &str, text: &str) -> CliResult<(String, String)> {
    let usage_error = |reason: String| CliError::usage(format!("{option}: {reason}"));
    match text.split_once('=') {
        Some(("", _)) => Err(usage_error("missing variable name before `=`".into())),
        Some((name, value)) => Ok((name.trim().to_owned(), value.to_owned())),
        None => match std::env::var(text) {
            Ok(value) => Ok((text.to_owned(), value)),
            Err(error) => Err(usage_error(format!("{text}: {error}"))),
        },
    }
}

pub fn timeout(text: &str) -> Result<Duration, String> {
    time_up_to(text, MAX_DEADLINE, "24h")
}

pub fn job_timeout(text: &str) -> Result<Duration, String> {
    time_up_to(text, MAX_JOB_DEADLINE, "365d")
}

fn time_up_to(text: &str, max: Duration, max_text: &str) -> Result<Duration, String> {
    let time = parse_duration(text).map_err(|error| error.to_string())?;
    if time.as_millis() == 0 || time > max {
        return Err(format!("must be between 1ms and {max_text}"));
    }
    Ok(time)
}

/// Converts the value of `--at` to an RFC 3339 timestamp.
pub fn parse_start_time(text: &str) -> CliResult<String> {
    let upper = text.trim().to_ascii_uppercase();
    // Accept time zones as `date` and git print them.
    let text = upper.replace(" UTC", "Z").replace(" +", "+").replace(" -", "-");
    let local = || {
        let civil: jiff::civil::DateTime = text.parse().ok()?;
        civil.to_zoned_datetime(jiff::tz::TimeZone::system()).ok().map(|at| at.timestamp())
    };
    let at = text.parse::<jiff::Timestamp>().ok().or_else(local);
    at.map(|at| at.to_string()).ok_or_else(|| {
        CliError::usage(format!(
            "--at: invalid time `{text}`: expected a format such as 2030-01-31T18:00 or \
             2030-01-31T18:00:00Z"
        ))
    })
}
