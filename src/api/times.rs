//! Formats and parses timestamps in RFC 3339, and formats HTTP dates.

const SECOND: u64 = 1_000_000_000;
const DAY: u64 = 86_400;
const MONTHS: [&str; 12] =
    ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
/// 1 January 1970 was a Thursday.
const WEEKDAYS: [&str; 7] = ["Thu", "Fri", "Sat", "Sun", "Mon", "Tue", "Wed"];

/// Formats nanoseconds since 1970 in UTC, such as `2026-12-22T05:01:06.123456789Z`.
pub fn format_timestamp(ns: u64) -> String {
    let (seconds, rest) = (ns / SECOND, ns % SECOND);
    let (year, month, day) = civil_from_days(seconds / DAY);
    let (hour, minute, second) = time_of_day(seconds);
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{rest:09}Z")
}

/// Formats nanoseconds since 1970 as an HTTP date, for `Last-Modified`.
pub fn http_date(ns: u64) -> String {
    let seconds = ns / SECOND;
    let (year, month, day) = civil_from_days(seconds / DAY);
    let (hour, minute, second) = time_of_day(seconds);
    let weekday = WEEKDAYS[(seconds / DAY % 7) as usize];
    let month = MONTHS[(month - 1) as usize];
    format!("{weekday}, {day:02} {month} {year:04} {hour:02}:{minute:02}:{second:02} GMT")
}

/// Parses the output of [`format_timestamp`] into nanoseconds since 1970. The fraction is optional and may
/// have any length.
pub fn parse_timestamp(text: &str) -> Option<u64> {
    let (date, time) = text.strip_suffix('Z')?.split_once('T')?;
    let numbers = |text: &str, by: char| -> Option<[u64; 3]> {
        let parts: Option<Vec<u64>> = text.split(by).map(|part| part.parse().ok()).collect();
        parts?.try_into().ok()
    };
    let [year, month, day] = numbers(date, '-')?;
    let (time, rest) = time.split_once('.').unwrap_or((time, "0"));
    let [hour, minute, second] = numbers(time, ':')?;
    let in_range = (1970..=2500).contains(&year) && (1..=12).contains(&month);
    if !in_range || !(1..=31).contains(&day) || hour > 23 || minute > 59 || second > 60 {
        return None;
    }
    let digits: String = rest.chars().chain("000000000".chars()).take(9).collect();
    let seconds = days_from_civil(year, month, day) * DAY + hour * 3600 + minute * 60 + second;
    Some(seconds * SECOND + digits.parse::<u64>().ok()?)
}

fn time_of_day(seconds: u64) -> (u64, u64, u64) {
    (seconds / 3600 % 24, seconds / 60 % 60, seconds % 60)
}

/// Converts days since 1970 to a year, month and day. The calculation starts years in March, so
/// that a leap day comes last.
fn civil_from_days(days: u64) -> (u64, u64, u64) {
    let days = days + 719_468;
    let (era, day) = (days / 146_097, days % 146_097);
    let year = (day - day / 1460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let day = day - (153 * month + 2) / 5 + 1;
    let (month, next) = if month < 10 { (month + 3, 0) } else { (month - 9, 1) };
    (era * 400 + year + next, month, day)
}

/// The inverse of `civil_from_days`.
fn days_from_civil(year: u64, month: u64, day: u64) -> u64 {
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let (era, year) = (year / 400, year % 400);
    let day = (153 * month + 2) / 5 + day - 1 + year * 365 + year / 4 - year / 100;
    era * 146_097 + day - 719_468
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_round_trip() {
        for (seconds, rest, text, http) in [
            (0, 0, "1970-01-01T00:00:00.000000000Z", "Thu, 01 Jan 1970 00:00:00 GMT"),
            (784_111_777, 5, "1994-11-06T08:49:37.000000005Z", "Sun, 06 Nov 1994 08:49:37 GMT"),
            (951_782_400, 0, "2000-02-29T00:00:00.000000000Z", "Tue, 29 Feb 2000 00:00:00 GMT"),
            (4_107_542_399, 0, "2100-02-28T23:59:59.000000000Z", "Sun, 28 Feb 2100 23:59:59 GMT"),
        ] {
            let ns = seconds * SECOND + rest;
            assert_eq!((format_timestamp(ns), http_date(ns)), (text.to_owned(), http.to_owned()));
            assert_eq!(parse_timestamp(text), Some(ns));
        }
        assert_eq!(parse_timestamp("1970-01-01T00:00:01Z"), Some(SECOND));
        assert_eq!(parse_timestamp("1970-01-01T00:00:01.5Z"), Some(SECOND * 3 / 2));
        for wrong in ["", "1970-01-01", "1970-13-01T00:00:01Z", "1960-01-01T00:00:01Z", "aTbZ"] {
            assert_eq!(parse_timestamp(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn every_day_has_its_date() {
        for day in (0..200_000).step_by(17) {
            let (year, month, of_month) = civil_from_days(day);
            assert_eq!(days_from_civil(year, month, of_month), day);
        }
    }
}
