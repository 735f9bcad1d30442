//! Applies changes of the user table on this node. It updates quotas and, for a removed user,
//! terminates running calls and drops call records and cached values.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::middleware::AdmittedRoutes;
use crate::call_service::CallService;
use crate::consensus::membership::users::UserTable;
use crate::id::Name;
use crate::state::local::LocalTier;

/// Delays between repeated cleanups after a removal, which catch calls that were in transit between
/// nodes.
const LOOKS: [Duration; 3] =
    [Duration::from_millis(100), Duration::from_secs(1), Duration::from_secs(3)];

/// Applies each change of the user table until the channel closes.
pub async fn follow(
    mut users: watch::Receiver<Arc<UserTable>>,
    front: Arc<AdmittedRoutes>,
    service: CallService,
    copies: LocalTier,
) {
    let mut before = users.borrow_and_update().clone();
    while users.changed().await.is_ok() {
        let now = users.borrow_and_update().clone();
        service.calls.accounts.update_quotas();
        for name in removed(&before, &now) {
            service.records.end_user(&name);
            front.lanes.forget(&name);
            copies.forget_user(&name);
            let again = look_again(users.clone(), name, service.clone(), copies.clone());
            service.calls.node.spawn(again);
        }
        before = now;
    }
}

/// Repeats the cleanup. Stops if a new user of the same name exists, whose calls must survive.
async fn look_again(
    users: watch::Receiver<Arc<UserTable>>,
    name: Name,
    service: CallService,
    copies: LocalTier,
) {
    for pause in LOOKS {
        tokio::time::sleep(pause).await;
        if users.borrow().get(name.as_str()).is_some() {
            return;
        }
        service.records.end_user(&name);
        copies.forget_user(&name);
    }
}

/// Returns the removed users, including those that were since recreated under the same name.
fn removed(before: &UserTable, now: &UserTable) -> Vec<Name> {
    let gone = before.all().iter().filter(|(name, user)| {
        now.get(name.as_str()).is_none_or(|other| other.created_ms != user.created_ms)
    });
    gone.map(|(name, _)| name.clone()).collect()
}
