//! Sizes and durations as people write them: `64MiB`, `64m`, `1.5s`, `1h30m`. Flags, TOML files and
//! HTTP queries are all read here.

use std::time::Duration;

/// Text that is not a size or not a duration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnitError {
    /// Not a size.
    #[error("invalid size `{0}`: {1}; write bytes, or a number with KiB, MiB or GiB, as in 64MiB")]
    Size(String, &'static str),
    /// Not a duration.
    #[error(
        "invalid duration `{0}`: {1}; write numbers with ms, s, m or h, as in 500ms or 10s; 1.5s, 1h30m and 7d work too"
    )]
    Duration(String, &'static str),
}

/// Names of 1,024 bytes and of its powers. `MB` means `MiB`, as for Docker and the JVM: memory comes
/// in pages, and all limits are powers of two.
const POWERS: [&[&str]; 6] = [
    &[""],
    &["k", "ki", "kilo", "kibi"],
    &["m", "mi", "mega", "mebi"],
    &["g", "gi", "giga", "gibi"],
    &["t", "ti", "tera", "tebi"],
    &["p", "pi", "peta", "pebi"],
];

const SECOND: u128 = 1_000_000_000;
/// Units of time, in nanoseconds. Keyboards have either the micro sign or the Greek letter.
const TIMES: [(u128, &[&str]); 8] = [
    (1, &["ns", "nsec", "nanosecond", "nanoseconds"]),
    (1_000, &["us", "\u{b5}s", "\u{3bc}s", "usec", "microsecond", "microseconds"]),
    (1_000_000, &["ms", "msec", "msecs", "millis", "millisecond", "milliseconds"]),
    (SECOND, &["s", "sec", "secs", "second", "seconds"]),
    (60 * SECOND, &["m", "min", "mins", "minute", "minutes"]),
    (3_600 * SECOND, &["h", "hr", "hrs", "hour", "hours"]),
    (86_400 * SECOND, &["d", "day", "days"]),
    (604_800 * SECOND, &["w", "week", "weeks"]),
];

const TOO_LARGE: &str = "it is too large";
const UNKNOWN_UNIT: &str = "the unit is unknown";

/// Reads a size in bytes: `65536`, `64KiB`, `64 mb`, `1.5G`. A part of a byte counts as a whole one.
pub fn parse_size(text: &str) -> Result<u64, UnitError> {
    bytes(&text.trim().to_lowercase()).map_err(|why| UnitError::Size(shortened(text), why))
}

/// Reads a duration: `500ms`, `1.5 s`, `1h30m`, `2 days`, `01:30:00`. Only 0 needs no unit.
pub fn parse_duration(text: &str) -> Result<Duration, UnitError> {
    // Durations travel as milliseconds in 64 bits.
    let duration = |nanos: u128| {
        let millis = u64::try_from(nanos / 1_000_000).map_err(|_| TOO_LARGE)?;
        Ok(Duration::from_millis(millis) + Duration::from_nanos((nanos % 1_000_000) as u64))
    };
    nanos(text.trim()).and_then(duration).map_err(|why| UnitError::Duration(shortened(text), why))
}

/// A size in the largest unit that divides it: what [`parse_size`] reads back.
pub fn format_size(bytes: u64) -> String {
    let units = [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    in_largest(bytes, &units, "B")
}

/// Milliseconds in the largest unit that divides them: what [`parse_duration`] reads back.
pub fn format_millis(ms: u64) -> String {
    in_largest(ms, &[("h", 3_600_000), ("m", 60_000), ("s", 1000)], "ms")
}

fn in_largest(value: u64, units: &[(&str, u64)], smallest: &str) -> String {
    let fitting = units.iter().find(|(_, factor)| value > 0 && value.is_multiple_of(*factor));
    let (unit, factor) = fitting.copied().unwrap_or((smallest, 1));
    format!("{}{unit}", value / factor)
}

fn bytes(text: &str) -> Result<u64, &'static str> {
    let (number, unit) = split_number(text)?;
    let prefix = ["bytes", "byte", "b"].iter().find_map(|end| unit.strip_suffix(end));
    let power = POWERS.iter().position(|names| names.contains(&prefix.unwrap_or(unit)));
    let power = power.ok_or(UNKNOWN_UNIT)?;
    if power == 0 && number.contains('.') {
        return Err("a number of bytes has no point");
    }
    u64::try_from(scaled(number, 1 << (10 * power))?).map_err(|_| TOO_LARGE)
}

fn nanos(text: &str) -> Result<u128, &'static str> {
    match text.split(':').collect::<Vec<_>>()[..] {
        ["0"] => return Ok(0),
        [_] => {}
        [hours, minutes, seconds] => return nanos(&format!("{hours}h{minutes}m{seconds}s")),
        _ => return Err("with colons it needs hours, minutes and seconds"),
    }
    if split_number(text)?.1 == "M" {
        return Err("M may mean minutes or months");
    }
    let text = text.to_lowercase();
    let (mut rest, mut sum, mut before) = (text.as_str(), 0_u128, u128::MAX);
    while !rest.is_empty() {
        let (number, tail) = split_number(rest)?;
        let (unit, tail) =
            tail.split_at(tail.find(|c: char| !c.is_alphabetic()).unwrap_or(tail.len()));
        let known = TIMES.iter().find(|(_, names)| names.contains(&unit));
        let why = if unit.is_empty() { "a unit is missing" } else { UNKNOWN_UNIT };
        let (factor, _) = *known.ok_or(why)?;
        if factor >= before {
            return Err("units must go from the largest to the smallest");
        }
        before = factor;
        sum = sum.checked_add(scaled(number, factor)?).ok_or(TOO_LARGE)?;
        rest = tail.trim_start_matches(',').trim_start();
    }
    Ok(sum)
}

/// The number at the start of `text`, and what follows it.
fn split_number(text: &str) -> Result<(&str, &str), &'static str> {
    let end = text.find(|c: char| !c.is_ascii_digit() && !"._,".contains(c));
    let (number, rest) = text.split_at(end.unwrap_or(text.len()));
    if text.starts_with('-') {
        Err("it is negative")
    } else if !number.contains(|c: char| c.is_ascii_digit()) {
        Err("a number is missing")
    } else if number.contains(',') {
        Err("a comma may mean decimals or thousands")
    } else if number.matches('.').count() > 1 {
        Err("a number has at most one point")
    } else {
        Ok((number, rest.trim_start()))
    }
}

/// A decimal number times `factor`, exactly. Rounded up, because 0 often means "no limit".
fn scaled(number: &str, factor: u128) -> Result<u128, &'static str> {
    let number = number.replace('_', "");
    let (whole, fraction) = number.split_once('.').unwrap_or((&number, ""));
    let exact = || {
        let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
        let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
        Some(digits.checked_mul(factor)?.div_ceil(divisor))
    };
    exact().ok_or("it has too many digits")
}

/// What is quoted in an error: never a whole hostile text.
fn shortened(text: &str) -> String {
    text.chars().take(40).collect()
}

#[cfg(test)]
#[path = "units_tests.rs"]
mod tests;
