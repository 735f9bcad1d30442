//! Schedules, which make a call at each due time. A schedule is a row without a home, as a
//! call that waits: whoever owns it makes the next call, then moves the schedule on. The id of that call is made of the
//! schedule and the time, so that it is made once, whoever dies meanwhile.

use std::str::FromStr;

use bytes::Bytes;
use croner::Cron;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use serde::{Deserialize, Serialize};

use super::ledger::{FIRST_TERM, deadline_for};
use super::row_bytes::CallOrder;
use super::{InvokeRequest, Invoker, Records};
use crate::clock::now_ms;
use crate::errno::{CallError, Errno};
use crate::id::{CallId, Name};
use crate::wire::records::{CallRow, ListRows, MAX_ROWS, RowAnswer, RowOp};

/// How often it is tried to remove a schedule that makes a call just then.
const TRIES: usize = 10;

/// When a schedule is due.
#[derive(Serialize, Deserialize, Debug, Clone, PartialEq, Eq)]
pub struct ScheduleRule {
    /// Minute, hour, day of the month, month and weekday, as in a crontab.
    pub cron: String,
    /// The zone of these, as in `Europe/Berlin`; UTC when empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub zone: String,
}

/// A schedule, for lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScheduleSummary {
    /// Whose.
    pub user: String,
    /// Its name.
    pub name: String,
    /// The function that it calls.
    pub function: String,
    /// When it is due.
    pub rule: ScheduleRule,
    /// When it is due next, in milliseconds since 1970.
    pub next_ms: u64,
}

impl ScheduleRule {
    fn parsed(&self) -> Result<(Cron, TimeZone), String> {
        // A space after a comma does not begin another field.
        let cron =
            Cron::from_str(&self.cron.split(',').map(str::trim).collect::<Vec<_>>().join(","));
        let cron = cron.map_err(|error| format!("`{}` is no schedule: {error}", self.cron))?;
        let zone = match self.zone.as_str() {
            "" | "UTC" => TimeZone::UTC,
            name => TimeZone::get(name).map_err(|_| {
                format!("the node knows no time zone `{name}`: use a name as in Europe/Berlin")
            })?,
        };
        Ok((cron, zone))
    }

    /// The first due time behind this one, in milliseconds since 1970.
    pub fn next(&self, after_ms: u64) -> Result<u64, String> {
        self.find(after_ms, |cron, from| cron.find_next_occurrence(from, false))
    }

    /// The last due time up to this one.
    fn last(&self, until_ms: u64) -> Result<u64, String> {
        self.find(until_ms, |cron, from| cron.find_previous_occurrence(from, true))
    }

    fn find(
        &self,
        from_ms: u64,
        find: impl FnOnce(&Cron, &ZonedDateTime) -> Result<ZonedDateTime, croner::errors::CronError>,
    ) -> Result<u64, String> {
        let (cron, zone) = self.parsed()?;
        let from = Timestamp::from_millisecond(i64::try_from(from_ms).unwrap_or(i64::MAX));
        let from = from.map_err(|error| error.to_string())?.to_zoned_datetime(zone);
        let found = find(&cron, &from);
        let found = found.map_err(|_| format!("`{}` is never due", self.cron))?;
        Ok(u64::try_from(found.timestamp().as_millisecond()).unwrap_or(0))
    }
}

/// An id that depends on these parts only.
fn id_of(parts: &[&[u8]]) -> CallId {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(&(part.len() as u64).to_le_bytes()).update(part);
    }
    let mut id = [0; 16];
    id.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
    CallId(u128::from_le_bytes(id))
}

fn schedule_id(records: &Records, user: &Name, name: &str) -> CallId {
    let since_ms = records.calls.node.registry.user_since(user);
    id_of(&[b"schedule", user.as_str().as_bytes(), &since_ms.to_le_bytes(), name.as_bytes()])
}

fn invalid(why: String) -> CallError {
    CallError::new(Errno::Inval, why)
}

/// Adds a schedule, or replaces the one with this name. The request is that of each call. Returns
/// when it is due first.
pub async fn add(
    invoker: &Invoker,
    name: &Name,
    rule: ScheduleRule,
    request: InvokeRequest,
) -> Result<u64, CallError> {
    let records = &invoker.records;
    let due_ms = rule.next(now_ms()).map_err(invalid)?;
    let user = request.key.user.clone();
    let input = request.input.clone();
    let (row, order) = invoker.waiting_row(request, due_ms)?;
    // Each of its calls is a trace of its own.
    let order = CallOrder { schedule: Some(rule), trace: String::new(), caller_span: 0, ..order }
        .encode(&input);
    let call = schedule_id(records, &user, name.as_str());
    let row = CallRow { call, schedule: name.to_string(), ..row };
    for _ in 0..TRIES {
        if records.rows.add(&row, &order).await?.is_none() {
            return Ok(due_ms);
        }
        remove(records, &user, name).await?;
    }
    Err(CallError::new(Errno::Again, "somebody else changes the schedule; try again"))
}

/// Removes a schedule; returns whether there was one.
pub async fn remove(records: &Records, user: &Name, name: &Name) -> Result<bool, CallError> {
    let call = schedule_id(records, user, name.as_str());
    for _ in 0..TRIES {
        let Some((row, _)) = records.rows.get(call).await? else { return Ok(false) };
        if records.rows.change(&row, RowOp::Withdraw { term: row.term }).await?
            == RowAnswer::Missing
        {
            return Ok(true);
        }
    }
    Err(CallError::new(Errno::Again, "the schedule makes a call just now; try again"))
}

/// The schedules of a user, or of all.
pub async fn list(
    records: &Records,
    user: Option<&Name>,
) -> Result<Vec<ScheduleSummary>, CallError> {
    let list = ListRows {
        user: user.map(Name::to_string).unwrap_or_default(),
        name: String::new(),
        phases: Vec::new(),
        schedules: true,
        after: None,
        most: MAX_ROWS,
    };
    let mut found = Vec::new();
    for row in records.rows.0.list(list, deadline_for(0)).await {
        let Some(rule) = records.rows.order(&row).await?.0.schedule else { continue };
        let CallRow { user, name: function, schedule: name, due_ms, .. } = row;
        found.push(ScheduleSummary { user, name, function, rule, next_ms: due_ms });
    }
    found.sort_by(|a, b| (&a.user, &a.name).cmp(&(&b.user, &b.name)));
    Ok(found)
}

/// A schedule is due: makes its call, and moves it on. Of times that were missed only the last counts.
pub(super) async fn fire(
    records: &Records,
    row: &CallRow,
    mut order: CallOrder,
    input: &Bytes,
) -> Result<(), CallError> {
    let Some(rule) = order.schedule.take() else { return Ok(()) };
    let user = Name::new(&row.user).map_err(|error| invalid(error.to_string()))?;
    let of_another = schedule_id(records, &user, &row.schedule) != row.call;
    if of_another && records.calls.node.registry.user_since(&user) * 1000 > row.requested_us {
        // It must not call the functions of a later user of the same name.
        records.rows.change(row, RowOp::Withdraw { term: row.term }).await?;
        return Ok(());
    }
    let now_ms = now_ms();
    let due_ms = rule.last(now_ms).map_err(invalid)?.max(row.due_ms);
    let call = id_of(&[
        b"due",
        &row.call.0.to_le_bytes(),
        &row.requested_us.to_le_bytes(),
        &due_ms.to_le_bytes(),
    ]);
    let made = CallRow {
        call,
        schedule: String::new(),
        requested_us: due_ms * 1000,
        term: FIRST_TERM,
        order: 0,
        ..row.clone()
    };
    records.rows.add(&made, &order.encode(input)).await?;
    let due_ms = rule.next(now_ms).map_err(invalid)?;
    records.rows.change(row, RowOp::Again { term: row.term, due_ms, tries: 0 }).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-12-22 12:00 UTC.
    const NOON: u64 = 1_797_940_800_000;
    const MINUTE: u64 = 60_000;

    fn rule(cron: &str, zone: &str) -> ScheduleRule {
        ScheduleRule { cron: cron.into(), zone: zone.into() }
    }

    #[test]
    fn a_rule_names_the_next_and_the_last_time() {
        let five = rule("*/5 * * * *", "");
        assert_eq!(five.next(NOON), Ok(NOON + 5 * MINUTE));
        assert_eq!(five.last(NOON + 4 * MINUTE), Ok(NOON));
        assert_eq!(rule(" @hourly ", "").next(NOON), Ok(NOON + 60 * MINUTE));
        assert_eq!(rule("10, 30 12 * * *", "").next(NOON), Ok(NOON + 10 * MINUTE));
        for (cron, zone) in
            [("*/5 * * *", ""), ("61 * * * *", ""), ("", ""), ("* * * * *", "Mars/X")]
        {
            assert!(rule(cron, zone).next(NOON).is_err(), "{cron:?} {zone:?}");
        }
        assert!(rule("0 0 30 2 *", "").next(NOON).is_err(), "there is no such day");
    }

    #[test]
    fn a_time_that_a_zone_skips_comes_once_after_the_gap_and_a_repeated_one_once() {
        let Ok(_) = TimeZone::get("Europe/Berlin") else { return };
        let at = |text: &str| text.parse::<Timestamp>().unwrap().as_millisecond() as u64;
        let daily = rule("30 2 * * *", "Europe/Berlin");
        // On the 29th of March the clock jumps from 2 to 3, which is 1:00 UTC.
        let next = daily.next(at("2026-03-28T02:00:00Z")).unwrap();
        assert!(
            (at("2026-03-29T01:00:00Z")..=at("2026-03-29T01:30:00Z")).contains(&next),
            "{next}"
        );
        assert_eq!(daily.next(next), Ok(at("2026-03-30T00:30:00Z")));
        // On the 25th of October it shows 2:30 twice.
        let next = daily.next(at("2026-10-24T12:00:00Z")).unwrap();
        assert_eq!(next, at("2026-10-25T00:30:00Z"));
        assert_eq!(daily.next(next), Ok(at("2026-10-26T01:30:00Z")));
    }
}
