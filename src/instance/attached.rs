//! The parts of an instance's state that a placeholder store lacks.

use std::ops::Deref;

/// A value that is present in every store that runs a guest.
pub struct Attached<T>(Option<T>);

impl<T> Attached<T> {
    pub const ABSENT: Self = Self(None);
}

impl<T> From<T> for Attached<T> {
    fn from(value: T) -> Self {
        Self(Some(value))
    }
}

impl<T> Deref for Attached<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("a placeholder store runs no guest")
    }
}
