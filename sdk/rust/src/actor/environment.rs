//! Follows the host's environment, which can change whenever an actor wakes.

use std::collections::BTreeMap;
use std::env;

/// The variables that a host provided, without the program's own changes.
pub struct HostEnvironment(BTreeMap<String, String>);

impl HostEnvironment {
    pub fn read() -> Self {
        let texts = crate::environment::of_host().expect("the host provides an environment");
        let texts = String::from_utf8_lossy(&texts);
        let variables = texts.split('\0').filter_map(|variable| variable.split_once('='));
        Self(variables.map(|(name, value)| (name.into(), value.into())).collect())
    }

    /// Applies only what differs on the current host, such as a new secret.
    pub fn renew(&mut self) {
        let mut earlier = std::mem::replace(self, Self::read()).0;
        for (name, value) in &self.0 {
            if earlier.remove(name).as_ref() != Some(value) {
                env::set_var(name, value);
            }
        }
        for name in earlier.keys() {
            env::remove_var(name);
        }
    }
}
