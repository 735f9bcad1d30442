//! Represents an optional call id in JSON. It is hexadecimal, because many parsers cannot hold 128
//! bits in a number.

use faasm_types::id::CallId;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub fn serialize<S: Serializer>(call: &Option<CallId>, serializer: S) -> Result<S::Ok, S::Error> {
    call.map(|call| call.to_string()).serialize(serializer)
}

pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<CallId>, D::Error> {
    let text = Option::<String>::deserialize(deserializer)?;
    text.map(|text| text.parse().map_err(serde::de::Error::custom)).transpose()
}
