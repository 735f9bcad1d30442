//! Makes every command warn, once, if its cluster has only a part of a backup.

use std::sync::atomic::{AtomicBool, Ordering};

use faasm_api::backup::{RESTORE_HEADER, RESTORE_INCOMPLETE};

use crate::out;

static IS_ANSWERED: AtomicBool = AtomicBool::new(false);

/// Adds the question to a request, until a node has answered it.
pub fn ask(request: http::request::Builder, path: &str) -> http::request::Builder {
    match IS_ANSWERED.load(Ordering::Relaxed) || path == "/v1/restore" {
        true => request,
        false => request.header(RESTORE_HEADER, "check"),
    }
}

pub fn report<B>(response: &http::Response<B>) {
    if let Some(answer) = response.headers().get(RESTORE_HEADER)
        && !IS_ANSWERED.swap(true, Ordering::Relaxed)
        && answer == RESTORE_INCOMPLETE
    {
        out::note(
            "faasm: warning: a restore into this cluster is incomplete, so data may be missing; if \
             it was interrupted, run `faasm restore` again, or `faasm restore --abandon`",
        );
    }
}
