//! Computes the due times of a schedule. Pure.
//!
//! The `croner` crate parses and evaluates the rules. Its defaults differ from Vixie cron in two
//! respects, so both are configured for each rule:
//!
//! - If the day of the month or the weekday begins with `*`, a day must match both fields;
//!   otherwise it must match either.
//! - If the minute or the hour begins with `*`, the rule follows the wall clock through daylight
//!   saving changes. Otherwise a skipped time is due right after the gap, and a repeated time is
//!   due only once.

use croner::parser::{CronParser, FixedTimeRule};
use croner::{Cron, CronError};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use serde::{Deserialize, Serialize};

/// A cron expression with its time zone, as it is stored.
#[derive(Serialize, Deserialize, Debug, Clone, PartialEq, Eq)]
pub struct ScheduleRule {
    /// Minute, hour, day of the month, month and weekday, as in a crontab. An optional sixth field
    /// at the front is the second, and a seventh at the end is the year.
    pub cron: String,
    /// A time zone such as `Europe/Berlin`; empty means UTC.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub zone: String,
    /// Whether the two day fields combine as in Vixie cron. Rules that earlier releases stored
    /// lack this and keep their days: for them, `*/2` and a weekday mean either of the two.
    #[serde(default)]
    vixie_days: bool,
}

/// Why a rule cannot be evaluated.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    #[error("invalid cron expression `{cron}`: {reason}")]
    Expression { cron: String, reason: String },
    /// The zone is not in this node's time zone database.
    #[error("unknown time zone `{0}` on this node; use an IANA name such as Europe/Berlin")]
    Zone(String),
}

impl ScheduleRule {
    /// The rule of a new schedule.
    pub fn new(cron: String, zone: String) -> Self {
        Self { cron, zone, vixie_days: true }
    }

    /// The first due time after `after_ms`, in milliseconds since 1970; `None` if there is none.
    pub fn next(&self, after_ms: u64) -> Result<Option<u64>, RuleError> {
        self.find(after_ms, |cron, from| cron.find_next_occurrence(from, false))
    }

    /// The last due time up to and including `until_ms`.
    pub(super) fn last(&self, until_ms: u64) -> Result<Option<u64>, RuleError> {
        self.find(until_ms, |cron, from| cron.find_previous_occurrence(from, true))
    }

    fn find(
        &self,
        from_ms: u64,
        find: impl FnOnce(&Cron, &ZonedDateTime) -> Result<ZonedDateTime, CronError>,
    ) -> Result<Option<u64>, RuleError> {
        let (cron, zone) = (self.parse()?, self.time_zone()?);
        // Due times are whole seconds.
        let seconds = i64::try_from(from_ms / 1000).unwrap_or(i64::MAX);
        let from = Timestamp::from_second(seconds).map_err(|error| self.invalid(error))?;
        match find(&cron, &from.to_zoned_datetime(zone)) {
            Ok(found) => Ok(u64::try_from(found.timestamp().as_millisecond()).ok()),
            Err(CronError::TimeSearchLimitExceeded) => Ok(None),
            Err(error) => Err(self.invalid(error)),
        }
    }

    fn parse(&self) -> Result<Cron, RuleError> {
        // A space after a comma does not begin another field.
        let text = self.cron.split(',').map(str::trim).collect::<Vec<_>>().join(",");
        let starred: Vec<bool> =
            text.split_whitespace().map(|field| field.starts_with(['*', '?'])).collect();
        let (follows_clock, needs_both_days) = match starred[..] {
            [minute, hour, day, _, weekday] => (minute || hour, day || weekday),
            [sec, minute, hour, day, _, weekday, ..] => (sec || minute || hour, day || weekday),
            // A nickname, or an error that the parser reports.
            _ => (text.eq_ignore_ascii_case("@hourly"), false),
        };
        let fixed = if follows_clock { FixedTimeRule::NoWildcard } else { FixedTimeRule::All };
        let parser = CronParser::builder()
            .dom_and_dow(self.vixie_days && needs_both_days)
            .fixed_time_rule(fixed);
        parser.build().parse(&text).map_err(|error| self.invalid(error))
    }

    fn time_zone(&self) -> Result<TimeZone, RuleError> {
        match self.zone.as_str() {
            "" | "UTC" => Ok(TimeZone::UTC),
            name => TimeZone::get(name).map_err(|_| RuleError::Zone(name.to_owned())),
        }
    }

    fn invalid(&self, reason: impl std::fmt::Display) -> RuleError {
        RuleError::Expression { cron: self.cron.clone(), reason: reason.to_string() }
    }
}

#[cfg(test)]
#[path = "cron_tests.rs"]
mod tests;
