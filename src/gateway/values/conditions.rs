//! Conditional and range requests (RFC 9110, sections 13 and 14): `If-Match`, `If-None-Match`,
//! `If-Modified-Since`, `If-Unmodified-Since`, `If-Range` and `Range`. Performs no I/O.
//!
//! Values have no modification time, so date conditions are ignored for them, as the RFC requires.

use std::time::UNIX_EPOCH;

use faasm_api::values::etag;
use faasm_files::{EntryCondition, VersionSet};
use faasm_wire::state::{ByteExtent, ValueVersion, WriteCondition};
use http::header::{
    HeaderMap, HeaderName, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE,
    IF_UNMODIFIED_SINCE, RANGE,
};

use crate::error::ApiError;

/// Maximum entity tags in one header.
const MAX_TAGS: usize = 100;

/// The preconditions of a request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HttpConditions {
    matches: Option<EntityTags>,
    none_match: Option<EntityTags>,
    /// In Unix seconds.
    unmodified_since: Option<u64>,
    modified_since: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum EntityTags {
    /// `*`
    Any,
    /// Pairs of `(is_weak, tag)`.
    List(Vec<(bool, String)>),
}

/// The result of evaluating the preconditions of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConditionVerdict {
    Proceed,
    /// 304.
    NotModified,
    /// 412.
    Failed,
}

impl HttpConditions {
    pub fn parse(headers: &HeaderMap) -> Result<Self, ApiError> {
        let matches = parse_etags(headers, IF_MATCH)?;
        let none_match = parse_etags(headers, IF_NONE_MATCH)?;
        let unmodified_since = parse_date(headers, IF_UNMODIFIED_SINCE);
        let modified_since = parse_date(headers, IF_MODIFIED_SINCE);
        Ok(Self { matches, none_match, unmodified_since, modified_since })
    }

    pub fn has_etag_conditions(&self) -> bool {
        self.matches.is_some() || self.none_match.is_some()
    }

    /// Evaluates the preconditions for a GET or HEAD of an existing value.
    pub fn evaluate_read(&self, current: ValueVersion) -> ConditionVerdict {
        let tag = etag(current);
        if self.matches.as_ref().is_some_and(|tags| !tags.matches_strongly(&tag)) {
            return ConditionVerdict::Failed;
        }
        match self.none_match.as_ref().is_some_and(|tags| tags.matches_weakly(&tag)) {
            true => ConditionVerdict::NotModified,
            false => ConditionVerdict::Proceed,
        }
    }

    /// Evaluates the preconditions for a GET or HEAD of a file. `modified` is in Unix nanoseconds.
    /// An entity tag condition overrides the corresponding date condition.
    pub fn evaluate_file_read(&self, current: ValueVersion, modified: u64) -> ConditionVerdict {
        let seconds = modified / 1_000_000_000;
        if self.matches.is_none() && self.unmodified_since.is_some_and(|since| seconds > since) {
            return ConditionVerdict::Failed;
        }
        let is_unmodified = self.modified_since.is_some_and(|since| seconds <= since);
        match self.evaluate_read(current) {
            ConditionVerdict::Proceed if is_unmodified && self.none_match.is_none() => {
                ConditionVerdict::NotModified
            }
            verdict => verdict,
        }
    }

    /// The condition for changing a file, directory or link.
    pub fn entry_condition(&self) -> EntryCondition {
        EntryCondition {
            matches: self.matches.as_ref().map(|tags| tags.versions(false)),
            none_match: self.none_match.as_ref().map(|tags| tags.versions(true)),
            unmodified_since: self.unmodified_since,
        }
    }

    /// Evaluates the preconditions for a write against the current version. Returns the condition
    /// that must still hold when the write is applied, or `None` if they already fail.
    pub fn evaluate_write(&self, current: Option<ValueVersion>) -> Option<WriteCondition> {
        let tag = current.map(etag);
        if let Some(tags) = &self.matches {
            let tag = tag.as_deref().filter(|tag| tags.matches_strongly(tag))?;
            if self.none_match.as_ref().is_some_and(|tags| tags.matches_weakly(tag)) {
                return None;
            }
            return match (tags, &self.none_match) {
                (EntityTags::Any, None) => Some(WriteCondition::Exists),
                _ => current.map(WriteCondition::Version),
            };
        }
        let Some(tags) = &self.none_match else { return Some(WriteCondition::Any) };
        match (current, tag) {
            (None, _) | (_, None) => Some(WriteCondition::Missing),
            (Some(_), Some(tag)) if tags.matches_weakly(&tag) => None,
            (Some(current), Some(_)) => Some(WriteCondition::Version(current)),
        }
    }
}

impl EntityTags {
    /// The file versions that these tags identify. Tags that no node could have issued are skipped.
    fn versions(&self, allows_weak: bool) -> VersionSet {
        let Self::List(tags) = self else { return VersionSet::Any };
        let version = |tag: &str| {
            let (file, version) = tag.trim_matches('"').split_once('-')?;
            let generation = u64::from_str_radix(file, 16).ok()?;
            let seq = u64::from_str_radix(version, 16).ok()?;
            (etag(ValueVersion { generation, seq }) == tag).then_some((generation, seq))
        };
        let tags = tags.iter().filter(|(is_weak, _)| allows_weak || !is_weak);
        VersionSet::These(tags.filter_map(|(_, tag)| version(tag)).collect())
    }

    fn matches_strongly(&self, tag: &str) -> bool {
        match self {
            Self::Any => true,
            Self::List(tags) => tags.iter().any(|(weak, known)| !weak && known == tag),
        }
    }

    fn matches_weakly(&self, tag: &str) -> bool {
        match self {
            Self::Any => true,
            Self::List(tags) => tags.iter().any(|(_, known)| known == tag),
        }
    }
}

/// The part of a value that a response contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RangeSelection {
    /// 200.
    Whole,
    /// 206.
    Partial(ByteExtent),
    /// 416.
    Unsatisfiable,
}

/// Evaluates `Range` and `If-Range`. A malformed range, or multiple ranges, select the whole value.
pub fn select_range(headers: &HeaderMap, current: ValueVersion, len: u64) -> RangeSelection {
    let if_range_holds =
        headers.get(IF_RANGE).is_none_or(|tag| tag.as_bytes() == etag(current).as_bytes());
    let range = headers.get(RANGE).and_then(|range| range.to_str().ok()?.split_once('='));
    let range =
        range.filter(|(unit, _)| if_range_holds && unit.trim().eq_ignore_ascii_case("bytes"));
    let bounds = range.and_then(|(_, set)| set.trim().split_once('-'));
    let Some((first, last)) = bounds else { return RangeSelection::Whole };
    match (parse_position(first), parse_position(last)) {
        _ if first.is_empty() && last.is_empty() => RangeSelection::Whole,
        (_, Some(count)) if first.is_empty() => {
            partial_range(len.saturating_sub(count), len, len, count)
        }
        (Some(first), _) if last.is_empty() => partial_range(first, len, len, 1),
        (Some(first), Some(last)) if first <= last => {
            partial_range(first, last.saturating_add(1).min(len), len, 1)
        }
        _ => RangeSelection::Whole,
    }
}

fn partial_range(from: u64, to: u64, len: u64, count: u64) -> RangeSelection {
    match from < len && count > 0 {
        true => RangeSelection::Partial(ByteExtent { off: from, len: to - from }),
        false => RangeSelection::Unsatisfiable,
    }
}

/// Parses a decimal number, saturating on overflow.
fn parse_position(digits: &str) -> Option<u64> {
    let is_numeric = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_numeric.then(|| digits.parse().unwrap_or(u64::MAX))
}

/// Parses a date header into Unix seconds. Anything but one valid date is ignored, as the RFC
/// requires.
fn parse_date(headers: &HeaderMap, name: HeaderName) -> Option<u64> {
    let mut values = headers.get_all(name).iter();
    let (Some(value), None) = (values.next(), values.next()) else { return None };
    let date = httpdate::parse_http_date(value.to_str().ok()?).ok()?;
    Some(date.duration_since(UNIX_EPOCH).ok()?.as_secs())
}

fn parse_etags(headers: &HeaderMap, name: HeaderName) -> Result<Option<EntityTags>, ApiError> {
    let malformed = || {
        let detail = format!(
            "invalid {name} header: expected * or quoted entity tags, such as \"1a-2b\", \
             \"1a-2c\""
        );
        ApiError::invalid(detail)
    };
    let mut found = Vec::new();
    let mut values = headers.get_all(&name).iter().peekable();
    if values.peek().is_none() {
        return Ok(None);
    }
    for value in values {
        let mut rest = value.to_str().map_err(|_| malformed())?.trim();
        if rest == "*" {
            return Ok(Some(EntityTags::Any));
        }
        loop {
            // Empty list elements are ignored.
            rest = rest.trim_start_matches([',', ' ', '\t']);
            if rest.is_empty() {
                break;
            }
            if found.len() == MAX_TAGS {
                let detail =
                    format!("invalid {name} header: at most {MAX_TAGS} entity tags are allowed");
                return Err(ApiError::invalid(detail));
            }
            let weak = rest.starts_with("W/");
            let quoted = rest.strip_prefix("W/").unwrap_or(rest);
            let inner = quoted.strip_prefix('"').ok_or_else(malformed)?;
            let (tag, after) = inner.split_once('"').ok_or_else(malformed)?;
            found.push((weak, format!("\"{tag}\"")));
            let after = after.trim_start();
            if !after.is_empty() && !after.starts_with(',') {
                return Err(malformed());
            }
            rest = after;
        }
    }
    Ok(Some(EntityTags::List(found)))
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    const NOW: ValueVersion = ValueVersion { generation: 0x1a, seq: 0x2b };

    fn headers(lines: &[(HeaderName, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in lines {
            headers.append(name.clone(), HeaderValue::from_str(value).unwrap());
        }
        headers
    }

    fn conditions(lines: &[(HeaderName, &str)]) -> HttpConditions {
        HttpConditions::parse(&headers(lines)).unwrap()
    }

    #[test]
    fn readers_get_304_for_what_they_have_and_412_for_what_is_gone() {
        let read = |name: &HeaderName, value: &str| {
            conditions(&[(name.clone(), value)]).evaluate_read(NOW)
        };
        for tags in [
            "*",
            "\"1a-2b\"",
            "W/\"1a-2b\"",
            "\"x,y\" , \"1a-2b\"",
            ",\"1a-2b\"",
            " , ,\t\"x\",,\"1a-2b\" , ",
        ] {
            assert_eq!(read(&IF_NONE_MATCH, tags), ConditionVerdict::NotModified, "{tags}");
        }
        assert_eq!(read(&IF_NONE_MATCH, "\"1a-2c\""), ConditionVerdict::Proceed);
        assert_eq!(read(&IF_MATCH, "\"0-0\", \"1a-2b\""), ConditionVerdict::Proceed);
        assert_eq!(read(&IF_MATCH, "*"), ConditionVerdict::Proceed);
        assert_eq!(read(&IF_MATCH, "W/\"1a-2b\""), ConditionVerdict::Failed, "strong comparison");
        assert_eq!(read(&IF_MATCH, "\"1a-2c\""), ConditionVerdict::Failed);
        let both = conditions(&[(IF_MATCH, "\"x\""), (IF_NONE_MATCH, "\"1a-2b\"")]);
        assert_eq!(both.evaluate_read(NOW), ConditionVerdict::Failed, "If-Match goes first");
        assert_eq!(HttpConditions::default().evaluate_read(NOW), ConditionVerdict::Proceed);
    }

    #[test]
    fn preconditions_become_write_conditions() {
        let write =
            |lines: &[(HeaderName, &str)], current| conditions(lines).evaluate_write(current);
        let this = Some(WriteCondition::Version(NOW));
        assert_eq!(write(&[], None), Some(WriteCondition::Any));
        assert_eq!(write(&[(IF_MATCH, "*")], None), None);
        assert_eq!(write(&[(IF_MATCH, "*")], Some(NOW)), Some(WriteCondition::Exists));
        assert_eq!(write(&[(IF_MATCH, "\"1a-2b\"")], Some(NOW)), this);
        assert_eq!(write(&[(IF_MATCH, "\"1a-2b\"")], None), None);
        assert_eq!(write(&[(IF_MATCH, "W/\"1a-2b\"")], Some(NOW)), None);
        assert_eq!(write(&[(IF_NONE_MATCH, "*")], None), Some(WriteCondition::Missing));
        assert_eq!(write(&[(IF_NONE_MATCH, "*")], Some(NOW)), None);
        assert_eq!(write(&[(IF_NONE_MATCH, "\"1a-2b\"")], Some(NOW)), None);
        assert_eq!(write(&[(IF_NONE_MATCH, "\"0-1\"")], Some(NOW)), this);
        assert_eq!(write(&[(IF_MATCH, "*"), (IF_NONE_MATCH, "\"1a-2b\"")], Some(NOW)), None);
        assert_eq!(write(&[(IF_MATCH, "*"), (IF_NONE_MATCH, "\"0-1\"")], Some(NOW)), this);
    }

    #[test]
    fn conditions_that_cannot_be_read_are_rejected() {
        let many = "\"a\",".repeat(MAX_TAGS + 1);
        for tags in ["1a-2b", "\"1a", "\"a\" \"b\"", "w/\"a\"", &many] {
            let error = HttpConditions::parse(&headers(&[(IF_MATCH, tags)])).unwrap_err();
            assert_eq!(error.status(), 400, "{tags}");
        }
    }

    #[test]
    fn ranges_are_parts_of_the_value() {
        let of = |range: &str, len| select_range(&headers(&[(RANGE, range)]), NOW, len);
        let some = |off, len| RangeSelection::Partial(ByteExtent { off, len });
        let huge = "bytes=1-99999999999999999999999";
        for (range, expected) in [
            ("bytes=0-0", some(0, 1)),
            ("bytes=2-5", some(2, 4)),
            ("BYTES=2-", some(2, 8)),
            ("bytes=9-100", some(9, 1)),
            (huge, some(1, 9)),
            ("bytes=-3", some(7, 3)),
            ("bytes=-30", some(0, 10)),
            ("bytes=10-", RangeSelection::Unsatisfiable),
            ("bytes=99999999999999999999999-", RangeSelection::Unsatisfiable),
            ("bytes=-0", RangeSelection::Unsatisfiable),
            ("bytes=5-2", RangeSelection::Whole),
            ("bytes=0-1,3-4", RangeSelection::Whole),
            ("bytes=-", RangeSelection::Whole),
            ("bytes=+1-2", RangeSelection::Whole),
            ("lines=1-2", RangeSelection::Whole),
            ("bytes", RangeSelection::Whole),
        ] {
            assert_eq!(of(range, 10), expected, "{range}");
        }
        assert_eq!(of("bytes=0-", 0), RangeSelection::Unsatisfiable);
        assert_eq!(of("bytes=-5", 0), RangeSelection::Unsatisfiable);
    }

    #[test]
    fn a_stale_if_range_selects_the_whole_value() {
        let of =
            |tag: &str| select_range(&headers(&[(RANGE, "bytes=0-1"), (IF_RANGE, tag)]), NOW, 10);
        assert_eq!(of("\"1a-2b\""), RangeSelection::Partial(ByteExtent { off: 0, len: 2 }));
        for tag in ["\"1a-2c\"", "W/\"1a-2b\"", "Sun, 06 Nov 1994 08:49:37 GMT"] {
            assert_eq!(of(tag), RangeSelection::Whole, "{tag}");
        }
    }
}
