//! The checks against the state of the cluster that every new version must pass.

use faasm_api::function_config::FunctionConfig;
use faasm_api::query::QueryError;
use faasm_consensus::MemberView;
use faasm_consensus::membership::users::UserTable;
use faasm_handles::NodeHandles;
use faasm_instance::network::rules::NetworkRule;
use faasm_types::id::{FunctionKey, Name, NodeId};

use crate::error::{DeployError, SettingsError};

/// Checks a configuration against the user's current permissions and secrets, and the cluster's
/// members.
pub fn check_permitted(
    handles: &NodeHandles,
    key: &FunctionKey,
    config: &FunctionConfig,
) -> Result<(), DeployError> {
    check_domains(&key.user, &config.settings.domains, &handles.consensus.users())?;
    let allowed =
        || handles.functions.network_rules(&handles.calls.node.consensus.network_policy(&key.user));
    check_network(&key.user, &config.settings.network, allowed)?;
    check_pins(&config.options.pin, || handles.consensus.members())?;
    Ok(handles.consensus.secrets().check_references(&key.user, &config.settings)?)
}

/// Checks that the user has been granted each domain.
fn check_domains(user: &Name, domains: &[String], users: &UserTable) -> Result<(), DeployError> {
    let denied = domains.iter().find(|domain| !users.may_serve_domain(user.as_str(), domain));
    let Some(domain) = denied else { return Ok(()) };
    Err(DeployError::DomainDenied { user: user.clone(), domain: domain.clone() })
}

/// Checks that every pinned node is a member. `members` is called only if there are pins.
pub fn check_pins(
    pins: &[NodeId],
    members: impl FnOnce() -> Vec<MemberView>,
) -> Result<(), DeployError> {
    if pins.is_empty() {
        return Ok(());
    }
    let members = members();
    let is_unknown = |pin: &&NodeId| !members.iter().any(|member| member.node == **pin);
    let Some(pin) = pins.iter().find(is_unknown) else { return Ok(()) };
    let known = members.iter().map(|member| member.node.to_string()).collect::<Vec<_>>().join(", ");
    Err(DeployError::UnknownNode { pin: *pin, known })
}

/// Checks that each network rule is valid and is covered by one of the user's `allowed` rules.
/// `None` allows everything.
fn check_network(
    user: &Name,
    rules: &[String],
    allowed: impl FnOnce() -> Option<Vec<NetworkRule>>,
) -> Result<(), DeployError> {
    if rules.is_empty() {
        return Ok(());
    }
    let requested = NetworkRule::parse_all(rules)
        .map_err(|reason| SettingsError::from(QueryError::invalid("net", reason)))?;
    let Some(allowed) = allowed() else { return Ok(()) };
    let is_allowed = |rule: &NetworkRule| allowed.iter().any(|permitted| permitted.covers(rule));
    let denied = requested.iter().zip(rules).find(|(rule, _)| !is_allowed(rule));
    let Some((_, text)) = denied else { return Ok(()) };
    Err(DeployError::NetworkDenied { user: user.clone(), rule: text.clone() })
}

#[cfg(test)]
mod tests {
    use faasm_types::errno::Errno;

    use super::*;

    #[test]
    fn pins_must_name_members() {
        let member = |id| MemberView {
            worker: false,
            keys: Vec::new(),
            draining: false,
            node: NodeId(id),
            voter: true,
            leader: false,
            caught_up: None,
            quic: String::new(),
            http: String::new(),
            session: None,
        };
        let members = || vec![member(1), member(2)];
        assert_eq!(check_pins(&[NodeId(1), NodeId(2)], members), Ok(()));
        let error = check_pins(&[NodeId(1), NodeId(9)], members).unwrap_err();
        assert!(error.to_string().contains("n9") && error.to_string().contains("n1, n2"));
        assert_eq!(check_pins(&[], || panic!("asked without need")), Ok(()));
    }

    #[test]
    fn network_rules_must_be_allowed_for_the_user() {
        let alice = Name::new("alice").unwrap();
        let check = |rules: &[&str], allowed: Option<&[&str]>| {
            let rules: Vec<String> = rules.iter().map(|rule| (*rule).to_owned()).collect();
            let allowed = allowed.map(|rules| NetworkRule::parse_all(rules).unwrap());
            check_network(&alice, &rules, || allowed).map_err(|error| error.code())
        };
        assert_eq!(check(&["*:443", "127.0.0.1:80"], None), Ok(()));
        assert_eq!(check(&["a.org:443"], Some(&["*:80", "*.org:443"])), Ok(()));
        assert_eq!(check(&["a.org:443", "127.0.0.1:80"], Some(&["*:*"])), Err(Errno::Perm));
        assert_eq!(check(&["a.org:443"], Some(&[])), Err(Errno::Perm));
        assert_eq!(check(&["a.org"], None), Err(Errno::Inval));
    }
}
