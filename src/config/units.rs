//! Parsing and formatting of human-readable sizes and durations: `64MiB`, `64m`, `1.5s`, `1h30m`.
//! Used for flags, TOML files and HTTP queries.

use std::time::Duration;

/// The invalid text, and the reason.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnitError {
    #[error("invalid size `{0}`: {1}; use bytes, or a number with KiB, MiB or GiB, such as 64MiB")]
    Size(String, &'static str),
    #[error(
        "invalid duration `{0}`: {1}; use a number with ms, s, m or h, such as 500ms or 10s; \
         1.5s, 1h30m and 7d are also valid"
    )]
    Duration(String, &'static str),
}

/// Unit prefixes, indexed by the power of 1,024. `MB` means `MiB`, as in Docker and the JVM: memory
/// is allocated in pages, and all limits are powers of two.
const SIZE_PREFIXES: [&[&str]; 6] = [
    &[""],
    &["k", "ki", "kilo", "kibi"],
    &["m", "mi", "mega", "mebi"],
    &["g", "gi", "giga", "gibi"],
    &["t", "ti", "tera", "tebi"],
    &["p", "pi", "peta", "pebi"],
];

const SECOND: u128 = 1_000_000_000;
/// Units of time, in nanoseconds. Keyboards have either the micro sign or the Greek letter.
const TIME_UNITS: [(u128, &[&str]); 8] = [
    (1, &["ns", "nsec", "nanosecond", "nanoseconds"]),
    (1_000, &["us", "\u{b5}s", "\u{3bc}s", "usec", "microsecond", "microseconds"]),
    (1_000_000, &["ms", "msec", "msecs", "millis", "millisecond", "milliseconds"]),
    (SECOND, &["s", "sec", "secs", "second", "seconds"]),
    (60 * SECOND, &["m", "min", "mins", "minute", "minutes"]),
    (3_600 * SECOND, &["h", "hr", "hrs", "hour", "hours"]),
    (86_400 * SECOND, &["d", "day", "days"]),
    (604_800 * SECOND, &["w", "week", "weeks"]),
];

const TOO_LARGE: &str = "the value is too large";
const UNKNOWN_UNIT: &str = "the unit is unknown";

/// Parses a size in bytes: `65536`, `64KiB`, `64 mb`, `1.5G`. Fractions of a byte are rounded up.
pub fn parse_size(text: &str) -> Result<u64, UnitError> {
    parse_bytes(&text.trim().to_lowercase())
        .map_err(|reason| UnitError::Size(truncate_for_error(text), reason))
}

/// Parses a duration: `500ms`, `1.5 s`, `1h30m`, `2 days`, `01:30:00`. Only 0 may omit the unit.
pub fn parse_duration(text: &str) -> Result<Duration, UnitError> {
    // Durations are transmitted as 64-bit milliseconds.
    let duration = |nanos: u128| {
        let millis = u64::try_from(nanos / 1_000_000).map_err(|_| TOO_LARGE)?;
        Ok(Duration::from_millis(millis) + Duration::from_nanos((nanos % 1_000_000) as u64))
    };
    parse_nanos(text.trim())
        .and_then(duration)
        .map_err(|reason| UnitError::Duration(truncate_for_error(text), reason))
}

/// Formats a size in the largest unit that divides it, so that [`parse_size`] restores it exactly.
pub fn format_size(bytes: u64) -> String {
    let units = [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    format_in_largest_unit(bytes, &units, "B")
}

/// Formats milliseconds in the largest unit that divides them, so that [`parse_duration`] restores
/// them exactly.
pub fn format_millis(ms: u64) -> String {
    format_in_largest_unit(ms, &[("h", 3_600_000), ("m", 60_000), ("s", 1000)], "ms")
}

fn format_in_largest_unit(value: u64, units: &[(&str, u64)], smallest: &str) -> String {
    let fitting = units.iter().find(|(_, factor)| value > 0 && value.is_multiple_of(*factor));
    let (unit, factor) = fitting.copied().unwrap_or((smallest, 1));
    format!("{}{unit}", value / factor)
}

fn parse_bytes(text: &str) -> Result<u64, &'static str> {
    let (number, unit) = split_number(text)?;
    let prefix = ["bytes", "byte", "b"].iter().find_map(|end| unit.strip_suffix(end));
    let power = SIZE_PREFIXES.iter().position(|names| names.contains(&prefix.unwrap_or(unit)));
    let power = power.ok_or(UNKNOWN_UNIT)?;
    if power == 0 && number.contains('.') {
        return Err("a number of bytes cannot have a decimal point");
    }
    u64::try_from(scale_decimal(number, 1 << (10 * power))?).map_err(|_| TOO_LARGE)
}

fn parse_nanos(text: &str) -> Result<u128, &'static str> {
    match text.split(':').collect::<Vec<_>>()[..] {
        ["0"] => return Ok(0),
        [_] => {}
        [hours, minutes, seconds] => return parse_nanos(&format!("{hours}h{minutes}m{seconds}s")),
        _ => return Err("the form with colons requires hours, minutes and seconds"),
    }
    if split_number(text)?.1 == "M" {
        return Err("M is ambiguous (minutes or months)");
    }
    let text = text.to_lowercase();
    let (mut rest, mut sum, mut previous_factor) = (text.as_str(), 0_u128, u128::MAX);
    while !rest.is_empty() {
        let (number, tail) = split_number(rest)?;
        let (unit, tail) =
            tail.split_at(tail.find(|c: char| !c.is_alphabetic()).unwrap_or(tail.len()));
        let known = TIME_UNITS.iter().find(|(_, names)| names.contains(&unit));
        let reason = if unit.is_empty() { "a unit is missing" } else { UNKNOWN_UNIT };
        let (factor, _) = *known.ok_or(reason)?;
        if factor >= previous_factor {
            return Err("units must be ordered from largest to smallest");
        }
        previous_factor = factor;
        sum = sum.checked_add(scale_decimal(number, factor)?).ok_or(TOO_LARGE)?;
        rest = tail.trim_start_matches(',').trim_start();
    }
    Ok(sum)
}

/// Splits `text` into its leading number and the rest.
fn split_number(text: &str) -> Result<(&str, &str), &'static str> {
    let end = text.find(|c: char| !c.is_ascii_digit() && !"._,".contains(c));
    let (number, rest) = text.split_at(end.unwrap_or(text.len()));
    if text.starts_with('-') {
        Err("the value is negative")
    } else if !number.contains(|c: char| c.is_ascii_digit()) {
        Err("a number is missing")
    } else if number.contains(',') {
        Err("a comma is ambiguous (decimal or thousands separator)")
    } else if number.matches('.').count() > 1 {
        Err("the number has more than one decimal point")
    } else {
        Ok((number, rest.trim_start()))
    }
}

/// Multiplies a decimal number by `factor`. Rounds up, because 0 often means "no limit".
fn scale_decimal(number: &str, factor: u128) -> Result<u128, &'static str> {
    let number = number.replace('_', "");
    let (whole, fraction) = number.split_once('.').unwrap_or((&number, ""));
    let exact = || {
        let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
        let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
        Some(digits.checked_mul(factor)?.div_ceil(divisor))
    };
    exact().ok_or("the number has too many digits")
}

/// Truncates untrusted input for quoting in an error.
fn truncate_for_error(text: &str) -> String {
    text.chars().take(40).collect()
}

#[cfg(test)]
#[path = "units_tests.rs"]
mod tests;
