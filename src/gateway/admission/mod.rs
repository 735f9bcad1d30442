//! Decides whether a request is served. [`middleware`] applies the limits of the node and, with
//! [`user_limits`] and [`rate`], of the user. [`guard`] authorizes the request with [`access`] and
//! [`scope`], and [`revocation`] ends it if its caller loses access.

pub mod access;
pub mod guard;
pub mod middleware;
pub mod rate;
pub mod revocation;
pub mod scope;
pub mod user_limits;
