//! The web UI at `/`, a browser client of the HTTP API. Its files are embedded in the binary and
//! served unmodified, with no build step or library. They contain no data and need no
//! authentication; the UI prompts for a token when the API requires one.
//!
//! `main.js` routes and refreshes, `api.js` sends requests, and `dom.js` renders. Most other
//! scripts implement one view or chart.

use axum::response::IntoResponse;
use faasm_types::errno::Errno;
use http::Uri;
use http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE};

use crate::error::ApiError;
use crate::state::HandlerResult;

/// The content security policy: no external or inline resources, no framing, and no conversion of
/// strings to markup.
const SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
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
    "checkpoints.js",
    "children.js",
    "repeat.js",
    "timeline.js",
    "flame.js",
    "stacks.js",
    "profile.js",
    "matrix.js",
    "log.js",
    "functions.js",
    "activity.js",
    "invoke.js",
    "versions.js",
    "schedules.js",
    "actors.js",
    "files.js",
    "state.js",
    "locks.js",
];

/// `GET /`.
pub async fn index() -> impl IntoResponse {
    asset_response("text/html; charset=utf-8", include_str!("index.html"))
}

/// `GET /page/{file}`.
pub async fn file(uri: Uri) -> HandlerResult {
    let requested = uri.path().rsplit('/').next();
    let found = FILES.iter().find(|(name, _)| Some(*name) == requested);
    let (name, text) =
        found.ok_or_else(|| ApiError::new(Errno::NoEnt, "no such file in the web UI"))?;
    let content_type = match name.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    Ok(asset_response(content_type, text).into_response())
}

fn asset_response(content_type: &'static str, text: &'static str) -> impl IntoResponse {
    // Not cached, so that after an upgrade the files match each other and the API.
    let headers = [
        (CONTENT_TYPE, content_type),
        (CONTENT_SECURITY_POLICY, SECURITY_POLICY),
        (CACHE_CONTROL, "no-cache"),
    ];
    (headers, text)
}
