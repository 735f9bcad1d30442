//! Lists, retries and discards the failed mail of an actor: `/v1/actors/{user}/{name}/failed`.

use faasm_api::actors::{
    ChangedMessagesView, FailedMessageView, FailedMessagesView, RecipientView,
};
use faasm_api::calls::ErrorView;
use faasm_types::errno::Errno;
use faasm_wire::actors::ActorId;
use faasm_wire::actors::failures::{FailedMail, MailOrigin};
use http::Uri;

use super::find;
use super::request::{FailedSelection, parse_actor};
use crate::error::ApiError;
use crate::input::extract::FunctionPath;
use crate::state::{self, Gateway, HandlerResult};

/// A listing has this much of each input.
const PREVIEW_BYTES: usize = 1_024;

/// `GET /v1/actors/{user}/{name}/failed`
pub async fn list(gateway: Gateway, FunctionPath(key): FunctionPath, uri: Uri) -> HandlerResult {
    let id = parse_actor(key, uri.query())?;
    let backlog = gateway.handles.actors.stored_backlog(find(&gateway, &id).await?).await?;
    let failed = backlog.failed.iter().map(|mail| view(&id, mail)).collect();
    state::json_ok(&FailedMessagesView { failed, dropped: backlog.counts.dropped })
}

/// `GET /v1/actors/{user}/{name}/failed/input`
pub async fn input(gateway: Gateway, FunctionPath(key): FunctionPath, uri: Uri) -> HandlerResult {
    let FailedSelection { actor, numbers } = FailedSelection::parse(key, uri.query())?;
    let [number] = numbers[..] else {
        return Err(ApiError::invalid("expected the query parameter `id` exactly once"));
    };
    let backlog = gateway.handles.actors.stored_backlog(find(&gateway, &actor).await?).await?;
    let Some(mail) = backlog.failed.into_iter().find(|mail| mail.number == number) else {
        let detail = format!("the actor {actor} has no failed message {number}");
        return Err(ApiError::new(Errno::NoEnt, detail));
    };
    Ok(state::bytes(mail.input.into()))
}

/// `POST /v1/actors/{user}/{name}/failed/retry`
pub async fn retry(gateway: Gateway, FunctionPath(key): FunctionPath, uri: Uri) -> HandlerResult {
    let FailedSelection { actor, numbers } = FailedSelection::parse(key, uri.query())?;
    let changed = gateway.handles.actors.retry_failed(&actor, &numbers).await?;
    state::json_ok(&ChangedMessagesView { changed })
}

/// `POST /v1/actors/{user}/{name}/failed/discard`
pub async fn discard(gateway: Gateway, FunctionPath(key): FunctionPath, uri: Uri) -> HandlerResult {
    let FailedSelection { actor, numbers } = FailedSelection::parse(key, uri.query())?;
    let changed = gateway.handles.actors.discard_failed(&actor, &numbers).await?;
    state::json_ok(&ChangedMessagesView { changed })
}

fn view(actor: &ActorId, mail: &FailedMail) -> FailedMessageView {
    let (kind, to) = match &mail.origin {
        MailOrigin::Outbox(_) | MailOrigin::Function => ("message", None),
        MailOrigin::Alarm { .. } => ("alarm", None),
        MailOrigin::Undelivered { to, .. } => ("undelivered", Some(to)),
    };
    let status = match mail.origin {
        MailOrigin::Alarm { is_replaced: true } => "replaced",
        _ if mail.retry_ms.is_some() => "retrying",
        _ => "dead",
    };
    let preview = &mail.input[..mail.input.len().min(PREVIEW_BYTES)];
    FailedMessageView {
        function: actor.function.to_string(),
        key: actor.key.as_str().to_owned(),
        id: mail.number,
        kind: kind.to_owned(),
        status: status.to_owned(),
        to: to.map(|to| RecipientView {
            function: format!("{}/{}", to.user, to.function),
            key: to.key.clone(),
        }),
        may_have_applied: matches!(
            mail.origin,
            MailOrigin::Undelivered { may_have_applied: true, .. }
        ),
        attempts: mail.attempts,
        failed_ms: mail.failed_ms,
        retry_ms: mail.retry_ms,
        error: ErrorView::from(&mail.error),
        input: String::from_utf8_lossy(preview).into_owned(),
        input_bytes: mail.input.len() as u64,
    }
}
