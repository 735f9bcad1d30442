//! The replicated table of users, their tokens and their quotas. It is pure and deterministic.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use faasm_types::id::Name;
use faasm_wire::consensus::CommandResponse;
use faasm_wire::consensus::members::TokenHash;
use faasm_wire::function::domain::grant_covers;
use faasm_wire::users::token_scope::TokenScope;
use faasm_wire::users::{
    ScopedTokenPut, UserCommand, UserEntry, UserQuotas, UserRestore, UserRole, UserSettings,
    UserSettingsPut, UserToken,
};

use crate::rejection::InvalidMetadata;

pub const MAX_USERS: usize = 10_000;
/// Maximum number of tokens per user.
pub const MAX_TOKENS: usize = 100;
/// Maximum length of a token's label, in bytes.
pub const MAX_LABEL_BYTES: usize = 64;
/// The name of the admin that is created with the cluster.
pub const FIRST_ADMIN: &str = "admin";

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct UserTable {
    users: BTreeMap<Name, UserEntry>,
    /// An index from each token to its user.
    tokens: HashMap<TokenHash, Name>,
    /// The scopes of the tokens that have one. The stored form of a token has no field for it.
    scopes: BTreeMap<TokenHash, Arc<TokenScope>>,
}

impl UserTable {
    pub fn all(&self) -> &BTreeMap<Name, UserEntry> {
        &self.users
    }

    pub fn get(&self, name: &str) -> Option<&UserEntry> {
        self.users.get(name)
    }

    /// Whether the functions of `user` may serve a domain. Admins need no grant, and only admins can
    /// upload functions under a name that belongs to no user.
    pub fn may_serve_domain(&self, user: &str, domain: &str) -> bool {
        self.get(user).is_none_or(|user| {
            user.role == UserRole::Admin
                || user.settings.domains.iter().any(|grant| grant_covers(grant, domain))
        })
    }

    /// The user of a token, unless the token is unknown or has expired.
    pub fn authenticate(&self, token: TokenHash, now_ms: u64) -> Option<(&Name, &UserEntry)> {
        let (name, user) = self.users.get_key_value(self.tokens.get(&token)?)?;
        let valid = |known: &&UserToken| known.hash == token && !known.is_expired(now_ms);
        user.tokens.iter().find(valid).map(|_| (name, user))
    }

    /// What a token is limited to; `None` if it has all the rights of its user.
    pub fn scope(&self, token: TokenHash) -> Option<&Arc<TokenScope>> {
        self.scopes.get(&token)
    }

    /// Whether `command` would succeed and leave no admin able to authenticate, where one can now.
    /// `has_open_mode` is whether requests need no token while the first admin is the only user.
    ///
    /// [`Self::apply`] makes a similar check, but counts expired tokens: most commands carry no
    /// time, and existing logs must replay with the same results. The proposer therefore makes this
    /// check as well.
    pub fn would_lock_out(&self, command: &UserCommand, now_ms: u64, has_open_mode: bool) -> bool {
        let is_manageable = |table: &Self| {
            (has_open_mode && !table.requires_tokens()) || table.has_admin_token_at(None, now_ms)
        };
        let mut after = self.clone();
        is_manageable(self)
            && after.apply(command.clone()) == CommandResponse::Done
            && !is_manageable(&after)
    }

    /// Whether every request needs a token, which is so once a user besides the first admin exists.
    pub fn requires_tokens(&self) -> bool {
        self.users.keys().any(|name| name.as_str() != FIRST_ADMIN)
    }

    /// Creates the first admin.
    pub fn bootstrap(&mut self, token: Option<TokenHash>, now_ms: u64) {
        let name = Name::new(FIRST_ADMIN).expect("the name of the first admin is valid");
        let token = token.map(|hash| UserToken {
            hash,
            label: "made with the cluster".to_owned(),
            created_ms: now_ms,
            expires_ms: 0,
        });
        self.tokens.extend(token.iter().map(|token| (token.hash, name.clone())));
        let user = UserEntry {
            role: UserRole::Admin,
            quotas: UserQuotas::default(),
            created_ms: now_ms,
            tokens: token.into_iter().collect(),
            settings: Arc::default(),
        };
        self.users.insert(name, user);
    }

    /// Like [`Self::has_admin_token_at`], but without regard to expiry.
    fn has_admin_token(&self, except: Option<&Name>) -> bool {
        self.has_admin_token_at(except, 0)
    }

    /// Whether an admin other than `except` has a token with which the cluster can be managed.
    fn has_admin_token_at(&self, except: Option<&Name>, now_ms: u64) -> bool {
        let can_manage =
            |token: &UserToken| !token.is_expired(now_ms) && self.scope(token.hash).is_none();
        let mut others = self.users.iter().filter(|(name, _)| Some(*name) != except);
        others.any(|(_, user)| user.role == UserRole::Admin && user.tokens.iter().any(can_manage))
    }

    /// Applies a command. Nothing changes unless the response is [`CommandResponse::Done`].
    pub fn apply(&mut self, command: UserCommand) -> CommandResponse {
        let name = match &command {
            UserCommand::Put { name, .. }
            | UserCommand::Remove { name }
            | UserCommand::PutToken { name, .. }
            | UserCommand::RemoveToken { name, .. } => name,
            UserCommand::PutSettings(put) => &put.name,
            UserCommand::Restore(user) => &user.name,
            UserCommand::PutScopedToken(put) => &put.name,
        };
        let name = match Name::new(name) {
            Ok(name) => name,
            Err(error) => return CommandResponse::Rejected(error.to_string()),
        };
        match command {
            UserCommand::Put { role, quotas, now_ms, must_be_new, .. } => {
                self.put(name, role, quotas, now_ms, must_be_new)
            }
            UserCommand::Remove { .. } => self.remove(&name),
            UserCommand::PutToken { token, .. } => self.put_token(&name, token),
            UserCommand::RemoveToken { token, .. } => self.remove_token(&name, &token),
            UserCommand::Restore(user) => self.restore_user(name, &user),
            UserCommand::PutSettings(put) => self.put_settings(&name, &put),
            UserCommand::PutScopedToken(put) => self.put_scoped_token(&name, *put),
        }
    }

    fn put(
        &mut self,
        name: Name,
        role: UserRole,
        quotas: UserQuotas,
        now_ms: u64,
        must_be_new: bool,
    ) -> CommandResponse {
        if role != UserRole::Admin
            && self.users.get(&name).is_some_and(|user| user.role == UserRole::Admin)
            && let Some(rejection) = self.lockout_without(&name)
        {
            return rejection;
        }
        let full = self.users.len() >= MAX_USERS;
        let locked_out = !self.has_admin_token(None);
        match self.users.get_mut(&name) {
            Some(_) if must_be_new => {
                CommandResponse::Rejected(format!("user {name} already exists"))
            }
            Some(user) => {
                (user.role, user.quotas) = (role, quotas);
                CommandResponse::Done
            }
            None if full => CommandResponse::Rejected(format!(
                "the cluster has reached its limit of {MAX_USERS} users"
            )),
            None if locked_out => CommandResponse::Rejected(
                "adding a user makes tokens mandatory, but no admin has a token; create one \
                 first with `faasm user token admin`"
                    .to_owned(),
            ),
            None => {
                let (tokens, settings) = (Vec::new(), Arc::default());
                let user = UserEntry { role, quotas, created_ms: now_ms, tokens, settings };
                self.users.insert(name, user);
                CommandResponse::Done
            }
        }
    }

    /// There is no check against a lockout: the backup has an admin with a token, who comes first.
    fn restore_user(&mut self, name: Name, user: &UserRestore) -> CommandResponse {
        let settings = match UserSettings::from_json(&user.settings) {
            Ok(settings) => Arc::new(settings),
            Err(reason) => return CommandResponse::Rejected(reason.to_string()),
        };
        let tokens = self.users.remove(&name).map_or_else(Vec::new, |existing| existing.tokens);
        let UserRestore { role, quotas, created_ms, .. } = *user;
        self.users.insert(name, UserEntry { role, quotas, created_ms, tokens, settings });
        CommandResponse::Done
    }

    fn put_settings(&mut self, name: &Name, put: &UserSettingsPut) -> CommandResponse {
        let Some(user) = self.users.get_mut(name) else { return CommandResponse::NotFound };
        match UserSettings::from_json(&put.settings) {
            Ok(settings) => user.settings = Arc::new(settings),
            Err(reason) => return CommandResponse::Rejected(reason.to_string()),
        }
        CommandResponse::Done
    }

    fn remove(&mut self, name: &Name) -> CommandResponse {
        if let Some(rejection) = self.lockout_without(name) {
            return rejection;
        }
        let Some(user) = self.users.remove(name) else { return CommandResponse::NotFound };
        for token in &user.tokens {
            self.tokens.remove(&token.hash);
            self.scopes.remove(&token.hash);
        }
        CommandResponse::Done
    }

    /// The rejection if the cluster could not be managed without this user as an admin.
    fn lockout_without(&self, name: &Name) -> Option<CommandResponse> {
        let mut admins = self.users.iter().filter(|(_, user)| user.role == UserRole::Admin);
        if admins.next().is_some_and(|(first, _)| first == name) && admins.next().is_none() {
            let reason = format!("user {name} is the only admin; create another admin first");
            return Some(CommandResponse::Rejected(reason));
        }
        (!self.has_admin_token(Some(name))).then(|| last_token_error(name))
    }

    fn put_token(&mut self, name: &Name, token: UserToken) -> CommandResponse {
        if token.label.len() > MAX_LABEL_BYTES {
            let reason = format!("a token label must be at most {MAX_LABEL_BYTES} bytes long");
            return CommandResponse::Rejected(reason);
        }
        if self.tokens.contains_key(&token.hash) {
            return CommandResponse::Rejected("the token already exists".into());
        }
        let Some(user) = self.users.get_mut(name) else { return CommandResponse::NotFound };
        if user.tokens.len() >= MAX_TOKENS {
            return CommandResponse::Rejected(format!(
                "user {name} has reached the limit of {MAX_TOKENS} tokens; revoke some first"
            ));
        }
        self.tokens.insert(token.hash, name.clone());
        user.tokens.push(token);
        CommandResponse::Done
    }

    fn put_scoped_token(&mut self, name: &Name, put: ScopedTokenPut) -> CommandResponse {
        let scope = match TokenScope::from_json(&put.scope) {
            Ok(scope) => scope,
            Err(error) => return CommandResponse::Rejected(error.to_string()),
        };
        let hash = put.token.hash;
        let response = self.put_token(name, put.token);
        if response == CommandResponse::Done {
            self.scopes.insert(hash, Arc::new(scope));
        }
        response
    }

    fn remove_token(&mut self, name: &Name, token: &str) -> CommandResponse {
        let has_other_access = self.has_admin_token(Some(name)) || !self.requires_tokens();
        let Some(user) = self.users.get_mut(name) else { return CommandResponse::NotFound };
        let is_revoked = |known: &UserToken| token.is_empty() || known.hash.short_id() == token;
        if !user.tokens.iter().any(is_revoked) {
            return CommandResponse::NotFound;
        }
        let mut unscoped = user.tokens.iter().filter(|it| !self.scopes.contains_key(&it.hash));
        if user.role == UserRole::Admin && !has_other_access && unscoped.all(is_revoked) {
            return last_token_error(name);
        }
        for token in user.tokens.extract_if(.., |known| is_revoked(known)) {
            self.tokens.remove(&token.hash);
            self.scopes.remove(&token.hash);
        }
        CommandResponse::Done
    }

    pub(crate) fn snapshot(&self) -> Vec<(String, UserEntry)> {
        self.users.iter().map(|(name, user)| (name.to_string(), user.clone())).collect()
    }

    /// The settings of each user who has any, as JSON. A snapshot stores them separately.
    pub(crate) fn settings(&self) -> impl Iterator<Item = (String, String)> {
        let customized =
            self.users.iter().filter(|(_, user)| *user.settings != UserSettings::default());
        customized.map(|(name, user)| (name.to_string(), user.settings.to_json()))
    }

    /// The snapshot section with the scopes of tokens; `None` if no token has one.
    pub(crate) fn scopes_section(&self) -> Option<Vec<u8>> {
        let scopes: Vec<_> = self.scopes.iter().map(|(hash, scope)| (hash.0, &**scope)).collect();
        (!scopes.is_empty()).then(|| serde_json::to_vec(&scopes).expect("scopes are valid JSON"))
    }

    /// Restores the output of [`Self::scopes_section`].
    pub(crate) fn restore_scopes(&mut self, section: &[u8]) -> Result<(), InvalidMetadata> {
        let scopes: Vec<([u8; 32], TokenScope)> = serde_json::from_slice(section)
            .map_err(|error| InvalidMetadata::Section("token scopes", error))?;
        self.scopes =
            scopes.into_iter().map(|(hash, scope)| (TokenHash(hash), Arc::new(scope))).collect();
        Ok(())
    }

    /// Restores the table from a snapshot. `settings` looks up a user's settings. Fails if a name
    /// or the settings are invalid.
    pub(crate) fn restore(
        snapshot: Vec<(String, UserEntry)>,
        mut settings: impl FnMut(&str) -> Option<String>,
    ) -> Result<Self, InvalidMetadata> {
        let mut users = Self::default();
        for (name, mut user) in snapshot {
            if let Some(text) = settings(&name) {
                user.settings = Arc::new(UserSettings::from_json(&text)?);
            }
            let name = Name::new(&name)?;
            users.tokens.extend(user.tokens.iter().map(|token| (token.hash, name.clone())));
            users.users.insert(name, user);
        }
        Ok(users)
    }
}

fn last_token_error(name: &Name) -> CommandResponse {
    CommandResponse::Rejected(format!(
        "no admin could authenticate without the tokens of user {name}; create another admin \
         token first"
    ))
}

#[cfg(test)]
#[path = "users_tests.rs"]
mod tests;
