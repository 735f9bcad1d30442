//! Serde adapters for sizes and durations, for use with `#[serde(with = "…")]`. They accept a
//! string with a unit, or a plain number of bytes or milliseconds. They are types rather than
//! modules because `schemars` looks up a schema under the same name.

use std::fmt;
use std::time::Duration;

use schemars::JsonSchema;
use serde::de::{Error, Visitor};
use serde::{Deserializer, Serializer};

use super::units::{UnitError, format_millis, format_size, parse_duration, parse_size};

/// A number of bytes.
#[derive(JsonSchema)]
pub struct SizeSetting;

impl SizeSetting {
    pub fn serialize<T, S>(bytes: &T, serializer: S) -> Result<S::Ok, S::Error>
    where
        T: Copy + TryInto<u64>,
        S: Serializer,
    {
        serializer.serialize_str(&format_size((*bytes).try_into().unwrap_or(u64::MAX)))
    }

    pub fn deserialize<'de, T: TryFrom<u64>, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<T, D::Error> {
        let expected = "a size such as \"64MiB\", or a whole number of bytes";
        let bytes =
            deserializer.deserialize_any(QuantityVisitor { expected, parse: parse_size })?;
        T::try_from(bytes).map_err(|_| Error::custom("the size is too large"))
    }
}

/// A number of bytes that may be omitted.
#[derive(JsonSchema)]
pub struct OptionalSizeSetting;

impl OptionalSizeSetting {
    pub fn serialize<S: Serializer>(bytes: &Option<u64>, serializer: S) -> Result<S::Ok, S::Error> {
        match bytes {
            Some(bytes) => SizeSetting::serialize(bytes, serializer),
            None => serializer.serialize_none(),
        }
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<u64>, D::Error> {
        SizeSetting::deserialize(deserializer).map(Some)
    }
}

/// A number of milliseconds.
#[derive(JsonSchema)]
pub struct MillisSetting;

impl MillisSetting {
    pub fn serialize<S: Serializer>(millis: &u64, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&format_millis(*millis))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
        deserializer.deserialize_any(QuantityVisitor {
            expected: "a duration such as \"1.5s\", or a whole number of milliseconds",
            parse: |text| parse_duration(text).map(millis),
        })
    }
}

/// A [`Duration`] of whole milliseconds.
#[derive(JsonSchema)]
pub struct TimeSetting;

impl TimeSetting {
    pub fn serialize<S: Serializer>(time: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
        MillisSetting::serialize(&millis(*time), serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
        MillisSetting::deserialize(deserializer).map(Duration::from_millis)
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

struct QuantityVisitor {
    expected: &'static str,
    parse: fn(&str) -> Result<u64, UnitError>,
}

impl Visitor<'_> for QuantityVisitor {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.expected)
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<u64, E> {
        Ok(number)
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<u64, E> {
        u64::try_from(number).map_err(|_| E::custom(format!("{number} is negative")))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<u64, E> {
        (self.parse)(text).map_err(E::custom)
    }
}
