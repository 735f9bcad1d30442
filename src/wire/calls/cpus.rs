//! A number of cores, which may be fractional.

use std::fmt;
use std::str::FromStr;

use crate::settings_error::InvalidSettings;

/// A number of cores from 0 to 4,096, such as 0.5 or 2. It is rounded to thousandths.
#[derive(
    serde::Serialize,
    serde::Deserialize,
    schemars::JsonSchema,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Debug,
)]
#[serde(try_from = "f64", into = "f64")]
#[schemars(inline)]
pub struct Cpus(u32);

impl Cpus {
    /// One core for each thread that a call can have.
    pub const MAX: Self = Self(4_096_000);

    pub fn from_millis(thousandths: u32) -> Result<Self, InvalidSettings> {
        let cpus = Self(thousandths);
        if cpus <= Self::MAX { Ok(cpus) } else { Err(InvalidSettings::Cpus(cpus.to_string())) }
    }

    /// In thousandths of a core.
    pub fn millis(self) -> u32 {
        self.0
    }
}

impl TryFrom<f64> for Cpus {
    type Error = InvalidSettings;

    /// A positive number is never rounded to 0, which would exempt a call from waiting for a core.
    fn try_from(cores: f64) -> Result<Self, InvalidSettings> {
        match (0.0..=Self::MAX.into()).contains(&cores) {
            true => Ok(Self(((cores * 1000.0).round() as u32).max(u32::from(cores > 0.0)))),
            false => Err(InvalidSettings::Cpus(cores.to_string())),
        }
    }
}

impl From<Cpus> for f64 {
    fn from(cpus: Cpus) -> Self {
        Self::from(cpus.0) / 1000.0
    }
}

impl FromStr for Cpus {
    type Err = InvalidSettings;

    fn from_str(text: &str) -> Result<Self, InvalidSettings> {
        let cpus = text.trim().parse::<f64>().ok().and_then(|cores| Self::try_from(cores).ok());
        cpus.ok_or_else(|| InvalidSettings::Cpus(text.to_owned()))
    }
}

impl fmt::Display for Cpus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f64::from(*self).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimals_are_rounded_to_thousandths_but_never_to_zero() {
        let millis = |text: &str| text.parse().map(Cpus::millis).ok();
        assert_eq!(["0", "1e-9", "0.3334", "2"].map(millis), [0, 1, 333, 2_000].map(Some));
        assert_eq!(["", "-1", "nan", "inf", "4097", "500m"].map(millis), [None; 6]);
    }

    #[test]
    fn json_has_a_decimal_number() {
        assert_eq!(serde_json::to_string(&Cpus(1_500)).unwrap(), "1.5");
        assert_eq!(serde_json::from_str::<Cpus>("2").unwrap(), Cpus(2_000));
        assert!(serde_json::from_str::<Cpus>("-0.5").is_err());
    }
}
