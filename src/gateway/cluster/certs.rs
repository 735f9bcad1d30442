//! Certificates: `/v1/certs`. Only the CA certificate is public; the other routes require an admin.

use std::time::{Duration, Instant};

use axum::extract::Path;
use axum::response::IntoResponse;
use faasm_api::certs::{CaProofView, CertView, CertsView, RotatedView};
use faasm_certs::{RotateError, RotationKind};
use faasm_net::CaBundle;
use faasm_types::errno::Errno;
use faasm_wire::consensus::members::ClusterMember;
use faasm_wire::users::UserRole;
use http::header::CONTENT_TYPE;
use http::{StatusCode, Uri};

use crate::error::ApiError;
use crate::input::extract::EmptyQuery;
use crate::input::query;
use crate::state::{self, Gateway, GatewayState, HandlerResult};

/// Timeout for committing a rotation. Nodes renew their certificates asynchronously.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(20);

/// `GET /v1/certs`
pub async fn list(gateway: Gateway, _: EmptyQuery) -> HandlerResult {
    let handles = &gateway.handles;
    let presented =
        faasm_certs::presented_certificates(&handles.net).map_err(ApiError::internal)?;
    let membership = handles.consensus.membership();
    let is_live = |member: &ClusterMember| {
        let members = handles.consensus.members();
        members.iter().any(|view| view.node == member.node && view.session.is_some())
    };
    let view = |member: &ClusterMember| {
        let presented = presented.iter().find(|presented| presented.name.node == member.node);
        CertView::new(member, is_live(member), presented)
    };
    let authority = membership.ca();
    let view = CertsView {
        generation: authority.map_or(0, |authority| authority.generation),
        replacing: authority.is_some_and(|authority| authority.previous.is_some()),
        nodes: membership.all().values().map(view).collect(),
    };
    state::json_ok(&view)
}

/// `GET /v1/certs/ca`: returns the currently trusted CA certificates in PEM.
pub async fn ca_certificates(gateway: Gateway, _: EmptyQuery) -> HandlerResult {
    Ok(([(CONTENT_TYPE, "application/x-pem-file")], trusted_cas(&gateway)?).into_response())
}

/// `GET /v1/certs/ca/proof/{token}`: returns the CA certificates with a MAC that is keyed with the
/// admin token of this id. Its holder can then verify the cluster before it sends the token.
pub async fn ca_proof(gateway: Gateway, Path(id): Path<String>, _: EmptyQuery) -> HandlerResult {
    let users = gateway.handles.consensus.users();
    let admins = users.all().values().filter(|user| user.role == UserRole::Admin);
    let token = admins.flat_map(|user| &user.tokens).find(|token| token.hash.short_id() == id);
    let token = token.ok_or_else(|| {
        ApiError::new(Errno::NoEnt, "the token is not an admin token of this cluster")
    })?;
    state::json_ok(&CaProofView::new(trusted_cas(&gateway)?, &token.hash))
}

fn trusted_cas(gateway: &GatewayState) -> Result<String, ApiError> {
    let handles = &gateway.handles;
    Ok(match handles.consensus.membership().ca() {
        Some(ca) => {
            let bundle = CaBundle::new(&ca.cert_pem, ca.previous.as_deref());
            bundle.map_err(ApiError::internal)?.trusted
        }
        None => handles.net.identity().borrow().ca_pem.clone(),
    })
}

/// `POST /v1/certs/rotate`: rotates the keys and certificates of all nodes. `?authority` also
/// replaces the CA; `?finish` completes a CA rotation without waiting for nodes that are down.
pub async fn rotate(gateway: Gateway, uri: Uri) -> HandlerResult {
    let mut kind = RotationKind::Keys;
    for (name, value) in query::parse(uri.query())? {
        let requested = match name.as_str() {
            "authority" => RotationKind::Authority,
            "finish" => RotationKind::Finish,
            _ => return Err(query::unknown_parameter(&name, "authority, finish")),
        };
        if query::parse_bool(&name, &value)? {
            kind = requested;
        }
    }
    let handles = &gateway.handles;
    let deadline = Instant::now() + ROTATION_TIMEOUT;
    let rotated = faasm_certs::rotate(&handles.consensus, &handles.net, kind, deadline).await;
    let generation = rotated.map_err(|error| match error {
        RotateError::Propose(error) => ApiError::from(error),
        RotateError::NoCaKey => ApiError::new(Errno::Unavailable, error.to_string()),
        RotateError::InProgress(_) | RotateError::NotInProgress | RotateError::Rejected(_) => {
            ApiError::invalid(error.to_string()).with_status(StatusCode::CONFLICT)
        }
        RotateError::Identity(_) | RotateError::Net(_) => ApiError::internal(error),
    })?;
    state::json_ok(&RotatedView { generation })
}
