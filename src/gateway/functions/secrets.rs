//! Users' secrets: `/v1/secrets`. Values are accepted, but never returned.

use std::collections::BTreeMap;

use axum::extract::Request;
use faasm_api::calls::DeletedView;
use faasm_api::secrets::{SecretView, SecretsView};
use faasm_consensus::Consensus;
use faasm_consensus::secrets::{PlainSecret, SecretError};
use faasm_types::errno::Errno;
use faasm_types::id::Name;
use faasm_util::clock::now_ms;
use faasm_wire::consensus::secrets::{InvalidSecret, MAX_SECRET_BYTES, check_value};
use http::Uri;

use crate::admission::access::RequestPrincipal;
use crate::calls::request;
use crate::input::body;
use crate::input::extract::{EmptyQuery, FunctionPath};
use crate::state::{self, Gateway, HandlerResult};

/// `GET /v1/secrets`: lists the caller's secrets, or all secrets for an admin.
pub async fn list(gateway: Gateway, principal: RequestPrincipal, uri: Uri) -> HandlerResult {
    let user = request::parse_user_filter(uri.query())?;
    user.as_ref().map_or(Ok(()), |user| principal.authorize(user))?;
    let user = user.as_ref().or(principal.user_filter());
    let secrets = views(&gateway.handles.consensus, user).into_values().collect();
    state::json_ok(&SecretsView { secrets })
}

/// `PUT /v1/secrets/{user}/{name}`: the body is the value. Returns once every call that starts
/// afterwards gets it.
pub async fn put(
    gateway: Gateway,
    principal: RequestPrincipal,
    FunctionPath(key): FunctionPath,
    _: EmptyQuery,
    request: Request,
) -> HandlerResult {
    let budget = gateway.budget.for_user(&principal.name);
    let read = body::read(request.into_body(), MAX_SECRET_BYTES, &budget).await;
    let buffered = read.map_err(|error| match error.error().code {
        Errno::TooBig => error.with_detail(&InvalidSecret::TooLarge.to_string()),
        _ => error,
    })?;
    let (user, name) = (key.user.to_string(), key.name.to_string());
    let value = check_value(&buffered.bytes).map_err(SecretError::from)?.to_owned();
    let secret = PlainSecret { user, name, value, updated_ms: now_ms() };
    let consensus = &gateway.handles.consensus;
    let index = consensus.put_secret(&secret).await?;
    gateway.handles.wait_for_propagation(index, &format!("the change to secret {key}")).await?;
    let PlainSecret { user, name, .. } = secret;
    // It is absent only if another request has removed it meanwhile.
    let view = views(consensus, Some(&key.user)).remove(&(user.clone(), name.clone()));
    state::json_ok(&view.ok_or(SecretError::NotFound { user, name })?)
}

/// `DELETE /v1/secrets/{user}/{name}`
pub async fn delete(gateway: Gateway, FunctionPath(key): FunctionPath, uri: Uri) -> HandlerResult {
    let force = request::parse_flag(uri.query(), "force")?;
    let index = gateway.handles.consensus.remove_secret(&key, force).await?;
    gateway.handles.wait_for_propagation(index, &format!("the removal of secret {key}")).await?;
    state::json_ok(&DeletedView { deleted: key.to_string() })
}

/// Describes the secrets of `user`, or of all users, by user and name.
fn views(consensus: &Consensus, user: Option<&Name>) -> BTreeMap<(String, String), SecretView> {
    let (table, user) = (consensus.secrets(), user.map(Name::as_str));
    let mut views = BTreeMap::new();
    for (owner, name, stored) in table.iter().filter(|(owner, ..)| user.is_none_or(|u| u == *owner))
    {
        let (secret, updated_ms) = (format!("{owner}/{name}"), stored.updated_ms);
        let view = SecretView { secret, updated_ms, used_by: Vec::new(), snapshots: Vec::new() };
        views.insert((owner.to_owned(), name.to_owned()), view);
    }
    for (key, entry) in consensus.functions(user) {
        let function = key.to_string();
        for name in entry.settings.secret_refs.values() {
            // A function may reference a secret under several variables.
            if let Some(view) = views.get_mut(&(key.user.to_string(), name.clone()))
                && view.used_by.last() != Some(&function)
            {
                view.used_by.push(function.clone());
                view.snapshots.extend(entry.settings.image.map(|_| function.clone()));
            }
        }
    }
    views
}
