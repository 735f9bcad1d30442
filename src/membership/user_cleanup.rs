//! Applies changes of the user table on this node. It updates quotas and, for a removed user,
//! terminates running calls and drops call records and cached values.

use std::sync::Arc;
use std::time::Duration;

use faasm_call_service::CallService;
use faasm_consensus::membership::users::UserTable;
use faasm_state::local::LocalTier;
use faasm_types::id::Name;
use tokio::sync::watch;

/// Delays between repeated cleanups after a removal, which catch calls that were in transit between
/// nodes.
const CLEANUP_DELAYS: [Duration; 3] =
    [Duration::from_millis(100), Duration::from_secs(1), Duration::from_secs(3)];

/// Applies each change of the user table until the channel closes. `on_removal` drops what the
/// caller keeps for a user.
pub async fn apply_user_changes(
    mut users: watch::Receiver<Arc<UserTable>>,
    on_removal: impl Fn(&Name),
    service: CallService,
    local_tier: LocalTier,
) {
    let mut previous = users.borrow_and_update().clone();
    while users.changed().await.is_ok() {
        let current = users.borrow_and_update().clone();
        service.calls.accounts.update_quotas();
        for name in removed_users(&previous, &current) {
            service.records.remove_user(&name);
            on_removal(&name);
            local_tier.forget_user(&name);
            let cleanup = repeat_cleanup(users.clone(), name, service.clone(), local_tier.clone());
            service.calls.node.spawn(cleanup);
        }
        previous = current;
    }
}

/// Repeats the cleanup. Stops if a new user of the same name exists, whose calls must survive.
async fn repeat_cleanup(
    users: watch::Receiver<Arc<UserTable>>,
    name: Name,
    service: CallService,
    local_tier: LocalTier,
) {
    for delay in CLEANUP_DELAYS {
        tokio::time::sleep(delay).await;
        if users.borrow().get(name.as_str()).is_some() {
            return;
        }
        service.records.remove_user(&name);
        local_tier.forget_user(&name);
    }
}

/// Returns the removed users, including those that were since recreated under the same name.
fn removed_users(previous: &UserTable, current: &UserTable) -> Vec<Name> {
    let gone = previous.all().iter().filter(|(name, user)| {
        current.get(name.as_str()).is_none_or(|other| other.created_ms != user.created_ms)
    });
    gone.map(|(name, _)| name.clone()).collect()
}
