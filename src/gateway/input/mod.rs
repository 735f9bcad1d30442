//! What handlers read from a request: its [`body`], its [`query`] and, in [`extract`], its path.

pub mod body;
pub mod extract;
pub mod query;
