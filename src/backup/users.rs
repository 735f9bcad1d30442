//! Backs up and restores users, with their tokens and secrets.

use faasm_consensus::membership::users::{FIRST_ADMIN, MAX_TOKENS};
use faasm_consensus::secrets::{PlainSecret, SecretError};
use faasm_handles::NodeHandles;
use faasm_util::plural::counted;
use faasm_wire::consensus::ConsensusCommand;
use faasm_wire::consensus::members::TokenHash;
use faasm_wire::users::{UserCommand, UserRestore, UserRole, UserSettings, UserToken};

use crate::error::{BackupError, about, invalid_record};
use crate::format::record::{BackupRecord, BackupToken, BackupUser, MissingItem};
use crate::shared::commit;
use crate::sink::RecordSink;
use crate::source::RecordSource;

pub async fn export(handles: &NodeHandles, sink: &mut RecordSink) -> Result<(), BackupError> {
    let secrets = handles.consensus.export_each_secret().await;
    let table = handles.consensus.users();
    let mut users: Vec<_> = table.all().iter().collect();
    // Admins come first, so that one of them can authenticate wherever a restore is interrupted.
    users.sort_by_key(|(name, user)| (user.role != UserRole::Admin, name.as_str() != FIRST_ADMIN));
    for (name, user) in users {
        let token = |token: &UserToken| BackupToken {
            hash: token.hash.to_string(),
            label: token.label.clone(),
            created_ms: token.created_ms,
            expires_ms: token.expires_ms,
            scope: table.scope(token.hash).map(|scope| (**scope).clone()),
        };
        let user = BackupUser {
            name: name.to_string(),
            role: user.role,
            quotas: user.quotas,
            settings: UserSettings::clone(&user.settings),
            created_ms: user.created_ms,
            tokens: user.tokens.iter().map(token).collect(),
        };
        sink.push(BackupRecord::User(Box::new(user)), &[]).await?;
    }
    for (id, secret) in secrets {
        if let Err(error @ SecretError::KeyLost(_)) = &secret {
            let (what, reason) = (format!("secret {id}"), error.to_string());
            sink.push_missing(MissingItem { what, reason, blob: None }).await?;
            continue;
        }
        let PlainSecret { user, name, value, updated_ms } = secret?;
        sink.push(BackupRecord::Secret { user, name, updated_ms }, value.as_bytes()).await?;
    }
    Ok(())
}

/// Returns warnings.
pub async fn restore(
    handles: &NodeHandles,
    source: &mut RecordSource,
) -> Result<Vec<String>, BackupError> {
    let mut warnings = Vec::new();
    while let Some(entry) = source.next_in_section().await? {
        match entry.record {
            BackupRecord::User(user) => {
                let what = format!("user {}", user.name);
                restore_user(handles, *user, &mut warnings)
                    .await
                    .map_err(|error| about(what, error))?;
            }
            BackupRecord::Secret { user, name, .. } if entry.lacks_key => {
                warnings.push(format!(
                    "secret {user}/{name} was not restored; set it with `faasm secret set`"
                ));
            }
            BackupRecord::Secret { user, name, updated_ms } => {
                let what = format!("secret {user}/{name}");
                let value = String::from_utf8(entry.payload.into());
                let value = value.map_err(|_| invalid_record(format!("{what} is not UTF-8")))?;
                let secret = PlainSecret { user, name, value, updated_ms };
                handles.consensus.put_secret(&secret).await.map_err(|error| about(what, error))?;
            }
            BackupRecord::Missing(item) => warnings.push(item.to_string()),
            _ => return Err(BackupError::MisplacedRecord),
        }
    }
    Ok(warnings)
}

/// The tokens that the first admin has in this cluster stay valid.
async fn restore_user(
    handles: &NodeHandles,
    user: BackupUser,
    warnings: &mut Vec<String>,
) -> Result<(), BackupError> {
    let BackupUser { name, role, quotas, settings, created_ms, mut tokens } = user;
    let restore =
        UserRestore { name: name.clone(), role, quotas, created_ms, settings: settings.to_json() };
    commit(handles, ConsensusCommand::User(UserCommand::Restore(Box::new(restore)))).await?;
    if name == FIRST_ADMIN && role != UserRole::Admin {
        warnings.push(format!(
            "user {name} is not an admin in the backup, so this cluster's own token has lost that \
             role; use the token of a restored admin"
        ));
    }
    let users = handles.consensus.users();
    let existing = users.get(&name).map_or(&[][..], |user| &user.tokens);
    tokens.retain(|token| !existing.iter().any(|known| known.hash.to_string() == token.hash));
    let surplus = (existing.len() + tokens.len()).saturating_sub(MAX_TOKENS);
    if surplus > 0 {
        let omitted = counted(surplus, "token");
        warnings.push(format!(
            "user {name} would exceed {MAX_TOKENS} tokens; omitted the oldest {omitted}"
        ));
    }
    for BackupToken { hash, label, created_ms, expires_ms, scope } in tokens.split_off(surplus) {
        let hash = TokenHash::parse(&hash).ok_or_else(|| invalid_record("invalid token hash"))?;
        let token = UserToken { hash, label, created_ms, expires_ms };
        let put = UserCommand::put_token(name.clone(), token, scope.as_ref());
        commit(handles, ConsensusCommand::User(put)).await?;
    }
    Ok(())
}
