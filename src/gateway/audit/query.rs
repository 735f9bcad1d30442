//! `GET /v1/audit`.

use std::time::{Duration, Instant};

use faasm_api::audit::{AuditView, DEFAULT_LIMIT, MAX_LIMIT};
use faasm_api::query::parse_count;
use faasm_config::units::parse_duration;
use faasm_types::id::Name;
use faasm_util::clock::now_ms;
use faasm_wire::consensus::audit::{AuditEvent, AuditOutcome};
use http::Uri;

use crate::admission::access::AdminCaller;
use crate::error::ApiError;
use crate::input::query;
use crate::state::{self, Gateway, HandlerResult};

/// How long a query waits for a quorum before it answers from what this node has.
const FRESHNESS_TIMEOUT: Duration = Duration::from_secs(3);
const ALLOWED_PARAMETERS: &str = "user, token, action, target, outcome, since, until, limit";

#[derive(Debug, Default)]
struct AuditFilter {
    user: Option<Name>,
    token: Option<String>,
    action: Option<String>,
    target: Option<String>,
    outcome: Option<AuditOutcome>,
    since_ms: Option<u64>,
    until_ms: Option<u64>,
    limit: Option<u32>,
}

impl AuditFilter {
    fn parse(text: Option<&str>, now_ms: u64) -> Result<Self, ApiError> {
        let mut filter = Self::default();
        for (name, value) in query::parse(text)? {
            let lower = value.trim().to_ascii_lowercase();
            match name.as_str() {
                "user" => filter.user = Some(Name::new(&value)?),
                "token" => filter.token = Some(lower),
                "action" => filter.action = Some(lower),
                "target" => filter.target = Some(value),
                "outcome" => {
                    let invalid =
                        |_| query::invalid_parameter(&name, "use ok, denied, failed or unknown");
                    filter.outcome = Some(serde_json::from_value(lower.into()).map_err(invalid)?);
                }
                "since" => filter.since_ms = Some(parse_time(&name, &value, now_ms)?),
                "until" => filter.until_ms = Some(parse_time(&name, &value, now_ms)?),
                "limit" => {
                    filter.limit = Some(query::check_limit(parse_count(&name, &value)?, MAX_LIMIT)?)
                }
                _ => return Err(query::unknown_parameter(&name, ALLOWED_PARAMETERS)),
            }
        }
        Ok(filter)
    }

    fn matches(&self, event: &AuditEvent) -> bool {
        self.user.as_ref().is_none_or(|user| user.as_str() == event.user)
            && self.token.as_ref().is_none_or(|token| *token == event.token)
            && self.action.as_ref().is_none_or(|action| has_parts(&event.action, action, '.'))
            && self.target.as_ref().is_none_or(|target| has_parts(&event.target, target, '/'))
            && self.outcome.is_none_or(|outcome| outcome == event.outcome)
            && self.since_ms.is_none_or(|since| event.last_ms >= since)
            && self.until_ms.is_none_or(|until| event.time_ms <= until)
    }
}

/// Whether `wanted` is all of `text` or one of its parts.
fn has_parts(text: &str, wanted: &str, separator: char) -> bool {
    text == wanted || text.split(separator).any(|part| part == wanted)
}

/// Parses an RFC 3339 time, or a duration before now.
fn parse_time(name: &str, value: &str, now_ms: u64) -> Result<u64, ApiError> {
    if let Ok(ago) = parse_duration(value) {
        return Ok(now_ms.saturating_sub(u64::try_from(ago.as_millis()).unwrap_or(u64::MAX)));
    }
    let time: jiff::Timestamp = value.trim().parse().map_err(|_| {
        query::invalid_parameter(
            name,
            "expected an age such as 2h, or a time such as 2030-01-31T18:00:00Z",
        )
    })?;
    Ok(u64::try_from(time.as_millisecond()).unwrap_or(0))
}

/// `GET /v1/audit`: the latest events of the whole cluster that match the query.
pub async fn list(gateway: Gateway, _: AdminCaller, uri: Uri) -> HandlerResult {
    let filter = AuditFilter::parse(uri.query(), now_ms())?;
    let consensus = &gateway.handles.consensus;
    let barrier = consensus.read_barrier(Instant::now() + FRESHNESS_TIMEOUT);
    let (barrier, ()) = tokio::join!(barrier, consensus.flush_audit_log(FRESHNESS_TIMEOUT));
    let log = consensus.audit_log();
    let mut events: Vec<_> = log.events().filter(|event| filter.matches(event)).collect();
    events.sort_by_key(|event| event.time_ms);
    let omitted = events.len().saturating_sub(filter.limit.unwrap_or(DEFAULT_LIMIT) as usize);
    let events = events.into_iter().skip(omitted).cloned().collect();
    state::json_ok(&AuditView { events, omitted: omitted as u64, stale: barrier.is_err() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_filter_selects_and_excludes() {
        let event = AuditEvent {
            time_ms: 60_000,
            last_ms: 120_000,
            user: "alice".into(),
            token: "ab12".into(),
            action: "function.upload".into(),
            target: "alice/hello".into(),
            outcome: AuditOutcome::Ok,
            ..AuditEvent::default()
        };
        let matches = |query| AuditFilter::parse(Some(query), 180_000).unwrap().matches(&event);
        for (selects, excludes) in [
            ("user=alice", "user=bob"),
            ("token=AB12", "token=ab"),
            ("action=function", "action=func"),
            ("action=Function.Upload", "action=function.delete"),
            ("action=upload", "action=delete"),
            ("target=alice/hello", "target=alice/hell"),
            ("outcome=OK", "outcome=denied"),
            ("since=90s", "since=30s"),
            ("until=1970-01-01T00:01:00Z", "until=1970-01-01T00:00:59Z"),
        ] {
            assert!(matches(selects) && !matches(excludes), "{selects}, {excludes}");
        }
        for bad in ["since=yesterday", "outcome=good", "limit=0", "who=alice"] {
            assert!(AuditFilter::parse(Some(bad), 0).is_err(), "{bad}");
        }
    }
}
