//! Data on every shard that is written before the moves, and then only read. Unlike the data of
//! the load, no later write hides its loss.

use std::collections::BTreeMap;

use faasm::wire::state::shards::{SHARDS, StateKey};

use super::load::Load;

/// Several fragments, and no multiple of a chunk.
const LARGE: usize = (3 << 20) + 17;

/// The expected content of each key, or `None` if the value was deleted.
pub struct IdleValues(Vec<(String, Option<Vec<u8>>)>);

impl IdleValues {
    pub fn write(load: &Load<'_>) -> Self {
        let mut keys = BTreeMap::new();
        for key in (0..10_000).map(|number| format!("idle{number}")) {
            keys.entry(StateKey { user: "alice".into(), key: key.clone() }.shard()).or_insert(key);
        }
        assert_eq!(keys.len(), usize::from(SHARDS));
        let send = |method: &str, key: &str, body: &[u8]| {
            let response = load.until_done(0, &format!("{method} /v1/state/alice/{key}"), body);
            assert!(response.status < 300, "{method} {key}: {}", response.text());
        };
        let mut values = Vec::new();
        for (index, key) in keys.into_values().enumerate() {
            let mut bytes = vec![0; if index % 32 == 0 { LARGE } else { index * 100 }];
            blake3::Hasher::new().update(key.as_bytes()).finalize_xof().fill(&mut bytes);
            send("PUT", &key, &bytes);
            let is_deleted = index % 16 == 1;
            if is_deleted {
                send("DELETE", &key, b"");
            }
            values.push((key, (!is_deleted).then_some(bytes)));
        }
        Self(values)
    }

    pub fn check(&self, load: &Load<'_>) {
        for (turn, (key, expected)) in self.0.iter().enumerate() {
            let response = load.until_done(turn, &format!("GET /v1/state/alice/{key}"), b"");
            let found = (response.status != 404).then_some(response.body);
            assert!(found == *expected, "{key} has changed (status {})", response.status);
        }
    }
}
