//! Routes for values, locks and shards.

use std::time::Duration;

use faasm_api::calls::DeletedView;
use faasm_api::damage::DamageView;
use faasm_api::query::encode;
use faasm_api::values::{InfoView, LocksView, ShardsView, ValueView, ValuesView};
use faasm_types::id::Name;
use faasm_wire::state::shards::StateKey;

use super::ClusterClient;
use super::request::{ClientRequest, Repetition, request};
use super::streaming::BodySource;
use super::transport::IncomingReply;
use crate::exit::CliResult;

/// The preconditions of a request. Each is `*`, or a version with or without quotes.
#[derive(Default, Clone, Copy)]
pub struct VersionConditions<'a> {
    pub if_match: Option<&'a str>,
    pub if_none_match: Option<&'a str>,
}

impl ClusterClient {
    pub fn values(
        &self,
        user: &Name,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> CliResult<ValuesView> {
        let req = request("GET", format!("/v1/state/{user}?limit={limit}"));
        self.json(req.param("prefix", [prefix]).param("after", after))
    }

    pub fn value_info(&self, key: &StateKey) -> CliResult<InfoView> {
        self.json(value("GET", key, VersionConditions::default()).query("info"))
    }

    /// Reads a value, or at most `len` bytes of it from `offset`. `len` must not be 0.
    pub fn get_value(
        &self,
        key: &StateKey,
        offset: Option<u64>,
        len: Option<u64>,
        conditions: VersionConditions<'_>,
    ) -> CliResult<IncomingReply> {
        let req = value("GET", key, conditions).header("range", range(offset, len));
        self.transfer(req, BodySource::Empty)
    }

    /// Replaces a value, or overwrites a part of it from `offset`.
    pub fn put_value(
        &self,
        key: &StateKey,
        offset: Option<u64>,
        source: BodySource,
        conditions: VersionConditions<'_>,
    ) -> CliResult<ValueView> {
        let req = value("PUT", key, conditions).param("offset", offset);
        self.transfer_json(req.repetition(Repetition::ValueWrite), source)
    }

    pub fn delete_value(
        &self,
        key: &StateKey,
        conditions: VersionConditions<'_>,
    ) -> CliResult<DeletedView> {
        let req = value("DELETE", key, conditions).repetition(Repetition::ValueWrite);
        self.transfer_json(req, BodySource::Empty)
    }

    pub fn locks(&self, user: Option<&str>) -> CliResult<LocksView> {
        self.json(request("GET", "/v1/locks").param("user", user))
    }

    pub fn shards(&self) -> CliResult<ShardsView> {
        self.json(request("GET", "/v1/shards"))
    }

    /// Starts a verification, whose progress and result are the lines of the body.
    pub fn verify_shards(&self) -> CliResult<IncomingReply> {
        self.transfer(request("POST", "/v1/shards/verify").idempotent(), BodySource::Empty)
    }

    pub fn damage(&self, timeout: Duration) -> CliResult<DamageView> {
        self.json(request("GET", "/v1/shards/damage").timeout(timeout))
    }
}

fn value(
    method: &'static str,
    key: &StateKey,
    conditions: VersionConditions<'_>,
) -> ClientRequest<'static> {
    let quoted = |tag: &str| match tag == "*" || tag.contains('"') {
        true => tag.to_owned(),
        false => format!("\"{tag}\""),
    };
    request(method, format!("/v1/state/{}/{}", key.user, encode(&key.key)))
        .header("if-match", conditions.if_match.map(quoted))
        .header("if-none-match", conditions.if_none_match.map(quoted))
}

/// Returns the `Range` header, or `None` for the whole value.
fn range(offset: Option<u64>, len: Option<u64>) -> Option<String> {
    match (offset, len) {
        (None, None) => None,
        (Some(from), None) => Some(format!("bytes={from}-")),
        (from, Some(len)) => {
            let from = from.unwrap_or(0);
            Some(format!("bytes={from}-{}", from.saturating_add(len - 1)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_one_path_segment() {
        let cases = [("a/b-_.~", "a%2Fb-_.~"), ("/a?#%", "%2Fa%3F%23%25"), ("ä b", "%C3%A4%20b")];
        for (key, encoded) in cases {
            let key = StateKey { user: "alice".into(), key: key.into() };
            let req = value("GET", &key, VersionConditions::default());
            assert_eq!(req.path, format!("/v1/state/alice/{encoded}"));
        }
    }

    #[test]
    fn ranges_and_conditions_become_headers() {
        assert_eq!(range(None, None), None);
        assert_eq!(range(Some(5), None).unwrap(), "bytes=5-");
        assert_eq!(range(None, Some(5)).unwrap(), "bytes=0-4");
        assert_eq!(range(Some(10), Some(1)).unwrap(), "bytes=10-10");
        let key = StateKey { user: "alice".into(), key: "k".into() };
        let expected = [("if-match", "\"1a-2b\"".to_owned()), ("if-none-match", "*".to_owned())];
        for version in ["1a-2b", "\"1a-2b\""] {
            let both = VersionConditions { if_match: Some(version), if_none_match: Some("*") };
            assert_eq!(value("PUT", &key, both).headers, expected);
        }
    }
}
