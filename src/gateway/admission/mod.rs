//! Decides whether a request is served. [`middleware`] applies the limits of the node and, with
//! [`user_limits`] and [`rate`], of the user. [`access`] and [`scope`] authorize the request.

pub mod access;
pub mod middleware;
pub mod rate;
pub mod scope;
pub mod user_limits;
