//! Actors that end with the client that holds an object session.

use faasm_deploy::SelectedActors;
use faasm_types::id::Name;

use crate::error::ApiError;
use crate::input::query;
use crate::server::peer_reset::PeerReset;
use crate::state::Gateway;

/// A shorter prefix could select functions of other programs by mistake.
const MIN_PREFIX_BYTES: usize = 16;

pub struct SessionActors(SelectedActors);

impl SessionActors {
    /// Parses the query of a hold.
    pub fn parse(user: &Name, parameters: Option<&str>) -> Result<Option<Self>, ApiError> {
        let mut function_prefix = None;
        let mut kept_suffix = None;
        for (name, value) in query::parse(parameters)? {
            match name.as_str() {
                "delete_actors" if value.len() < MIN_PREFIX_BYTES => {
                    let reason = format!("must have at least {MIN_PREFIX_BYTES} bytes");
                    return Err(query::invalid_parameter(&name, reason));
                }
                "delete_actors" => function_prefix = Some(value),
                "keep_actors" => kept_suffix = Some(value),
                _ => return Err(query::unknown_parameter(&name, "delete_actors, keep_actors")),
            }
        }
        let user = user.clone();
        Ok(function_prefix
            .map(|function_prefix| Self(SelectedActors { user, function_prefix, kept_suffix })))
    }

    /// Deletes them if the client resets the connection, and the session then ends without a renewal.
    /// A client that is paused or cut off does not do the first, and a running one prevents the second.
    pub fn delete_after(
        self,
        gateway: &Gateway,
        ends_session: impl Future<Output = bool> + Send + 'static,
        peer_reset: PeerReset,
    ) {
        let handles = gateway.handles.clone();
        gateway.handles.net.runtime().spawn(async move {
            if ends_session.await && peer_reset.has_happened() {
                self.0.delete(&handles).await;
            }
        });
    }
}
