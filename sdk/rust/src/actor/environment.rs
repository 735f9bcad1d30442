//! Follows the host's environment, which can change whenever an actor wakes.

use std::collections::BTreeMap;
use std::env;

#[link(wasm_import_module = "wasi_snapshot_preview1")]
extern "C" {
    fn environ_sizes_get(count: &mut usize, size: &mut usize) -> i32;
    fn environ_get(pointers: *mut *mut u8, texts: *mut u8) -> i32;
}

/// The variables that a host provided, without the program's own changes.
pub struct HostEnvironment(BTreeMap<String, String>);

impl HostEnvironment {
    pub fn read() -> Self {
        let (mut count, mut size) = (0, 0);
        // SAFETY: the host writes the two sizes, and then fills vectors of those sizes.
        let texts = unsafe {
            assert_eq!(environ_sizes_get(&mut count, &mut size), 0);
            let (mut pointers, mut texts) = (vec![std::ptr::null_mut(); count], vec![0; size]);
            assert_eq!(environ_get(pointers.as_mut_ptr(), texts.as_mut_ptr()), 0);
            texts
        };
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
