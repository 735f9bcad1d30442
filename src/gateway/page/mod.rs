//! The page at `/`: a client of the HTTP API, for browsers. Its files are part of the binary and are
//! served as they are written, without a build step or a library. They hold no data, so anybody may
//! load them; the page asks for a token where the API does.
//!
//! `main.js` routes and refreshes, `api.js` asks, `dom.js` draws; the other scripts are a view or a
//! chart each.

use axum::response::IntoResponse;
use http::Uri;
use http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE};

use super::error::ApiError;
use super::state::HandlerResult;
use crate::errno::Errno;

/// Nothing from elsewhere, nothing inline, no frame around it, and no text that becomes markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      connect-src 'self'; base-uri 'none'; form-action 'none'; \
                      frame-ancestors 'none'; require-trusted-types-for 'script'; \
                      trusted-types 'none'";

macro_rules! embedded {
    ($($name:literal),* $(,)?) => { &[$(($name, include_str!($name))),*] };
}

const FILES: &[(&str, &str)] = embedded![
    "icon.svg",
    "style.css",
    "charts.css",
    "main.js",
    "api.js",
    "dom.js",
    "format.js",
    "widgets.js",
    "nodes.js",
    "calls.js",
    "call.js",
    "timeline.js",
    "flame.js",
    "matrix.js",
    "log.js",
    "functions.js",
    "invoke.js",
    "state.js",
    "locks.js",
];

/// `GET /`.
pub async fn index() -> impl IntoResponse {
    served("text/html; charset=utf-8", include_str!("index.html"))
}

/// `GET /page/{file}`.
pub async fn file(uri: Uri) -> HandlerResult {
    let asked = uri.path().rsplit('/').next();
    let found = FILES.iter().find(|(name, _)| Some(*name) == asked);
    let (name, text) =
        found.ok_or_else(|| ApiError::new(Errno::NoEnt, "the page has no such file"))?;
    let kind = match name.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    Ok(served(kind, text).into_response())
}

fn served(kind: &'static str, text: &'static str) -> impl IntoResponse {
    // Not cached: after an upgrade the files must fit each other and the API.
    ([(CONTENT_TYPE, kind), (CONTENT_SECURITY_POLICY, POLICY), (CACHE_CONTROL, "no-cache")], text)
}
