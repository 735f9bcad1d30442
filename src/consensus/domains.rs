//! Decides which function serves each domain. The result depends only on the functions and users in
//! the replicated state, so all nodes agree on it.

use std::collections::HashMap;
use std::sync::Arc;

use faasm_types::id::FunctionKey;
use faasm_wire::function::FunctionEntry;

use super::membership::users::UserTable;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DomainConflict {
    #[error("domain {domain} is served by {function}; upload that function without it first")]
    OwnFunction { domain: String, function: FunctionKey },
    #[error("domain {domain} is served by a function of another user")]
    OtherUser { domain: String },
}

#[derive(Debug, Default)]
pub struct DomainTable {
    functions: HashMap<String, FunctionKey>,
}

impl DomainTable {
    /// Ignores the domains that a function's user is no longer granted. Two functions can claim the
    /// same domain if a grant was revoked and later restored. The later upload then keeps it.
    pub fn new<'a>(
        functions: impl IntoIterator<Item = (&'a FunctionKey, &'a Arc<FunctionEntry>)>,
        users: &UserTable,
    ) -> Self {
        let mut claimants: Vec<_> =
            functions.into_iter().filter(|(_, entry)| !entry.settings.domains.is_empty()).collect();
        claimants.sort_by_key(|(_, entry)| entry.version);
        let mut functions = HashMap::new();
        for (key, entry) in claimants {
            for domain in &entry.settings.domains {
                if users.may_serve_domain(key.user.as_str(), domain) {
                    functions.insert(domain.clone(), key.clone());
                }
            }
        }
        Self { functions }
    }

    pub fn is_empty(&self) -> bool {
        self.functions.is_empty()
    }

    /// The function that serves a domain, which must be in normal form.
    pub fn get(&self, domain: &str) -> Option<&FunctionKey> {
        self.functions.get(domain)
    }

    /// Checks that no function other than `key` serves one of `domains`.
    pub fn check_free(&self, key: &FunctionKey, domains: &[String]) -> Result<(), DomainConflict> {
        for domain in domains {
            let Some(function) = self.get(domain).filter(|other| *other != key) else { continue };
            let domain = domain.clone();
            return Err(match function.user == key.user {
                true => DomainConflict::OwnFunction { domain, function: function.clone() },
                false => DomainConflict::OtherUser { domain },
            });
        }
        Ok(())
    }
}
