//! What a token with a [`TokenScope`] may do. Everything that is not listed here is denied, so a new
//! route or invocation parameter is closed to such tokens, unless it is a plain read that any user
//! may make.

use faasm_types::errno::Errno;
use faasm_wire::users::token_scope::TokenScope;
use http::Method;

use crate::error::ApiError;
use crate::input::query;

/// The admin routes that an admin's read-only token may read. None returns a secret.
const ADMIN_READS: &[&str] = &[
    "/metrics",
    "/v1/audit",
    "/v1/certs",
    "/v1/nodes/self",
    "/v1/nodes/tokens",
    "/v1/upgrade",
    "/v1/users",
];

/// The routes that start a call.
pub const INVOCATIONS: &[&str] = &[
    "/v1/functions/{user}/{name}/invoke",
    "/v1/functions/{user}/{name}/call",
    "/v1/functions/{user}/{name}/messages",
];

/// What a token for invoking may read. Each handler restricts its response to the token's functions.
const INVOKER_READS: &[&str] = &[
    "/v1/whoami",
    "/v1/functions/{user}/{name}",
    "/v1/calls",
    "/v1/calls/{id}",
    "/v1/calls/{id}/logs",
    "/v1/calls/{id}/output",
    "/v1/calls/{id}/stack",
    "/v1/calls/{id}/profile",
    "/v1/functions/{user}/{name}/stack",
    "/v1/functions/{user}/{name}/profile",
];

/// The parameters of an invocation that affect neither the code that runs nor its environment.
const INVOKER_PARAMETERS: &[&str] = &[
    "ack",
    "actor",
    "announce",
    "arg",
    "async",
    "at",
    "batch",
    "fail",
    "first",
    "generation",
    "hosts",
    "in",
    "logs",
    "map_by",
    "mpi",
    "must_exist",
    "near",
    "near_object",
    "node",
    "policy",
    "sender",
    "stream",
    "tag_output",
    "timeout",
];

/// A request, as far as a scope is concerned with it.
#[derive(Debug, Clone, Copy)]
pub struct RoutedRequest<'a> {
    pub method: &'a Method,
    /// The path as it is written in the route table; empty if no route matches.
    pub route: &'a str,
    pub is_for_admins: bool,
    pub query: Option<&'a str>,
}

/// Checks the route and the parameters. The path extractors check the function or call.
pub fn check_request(scope: &TokenScope, request: RoutedRequest<'_>) -> Result<(), ApiError> {
    let RoutedRequest { method, route, is_for_admins, query } = request;
    let is_read = method == Method::GET || method == Method::HEAD;
    let is_allowed = match scope {
        TokenScope::ReadOnly => is_read && (!is_for_admins || ADMIN_READS.contains(&route)),
        TokenScope::Invoke(_) if method == Method::POST && INVOCATIONS.contains(&route) => {
            return check_parameters(scope, query);
        }
        TokenScope::Invoke(_) => is_read && INVOKER_READS.contains(&route),
    };
    if is_allowed { Ok(()) } else { Err(out_of_scope(scope, "make this request")) }
}

fn check_parameters(scope: &TokenScope, parameters: Option<&str>) -> Result<(), ApiError> {
    let mut names = query::parse(parameters)?.into_iter().map(|(name, _)| name);
    match names.find(|name| !INVOKER_PARAMETERS.contains(&name.as_str())) {
        None => Ok(()),
        Some(name) if name == "env" => Err(out_of_scope(scope, "set environment variables")),
        Some(name) => Err(out_of_scope(scope, &format!("use the parameter `{name:.40}`"))),
    }
}

/// The error for an `action` that the scope does not permit.
pub fn out_of_scope(scope: &TokenScope, action: &str) -> ApiError {
    let limit = match scope {
        TokenScope::ReadOnly => "is read-only".to_owned(),
        TokenScope::Invoke(functions) => match functions.first() {
            Some(only) if functions.len() == 1 => format!("is limited to invoking {only}"),
            _ => format!("is limited to invoking {} functions", functions.len()),
        },
    };
    let detail = format!("this token {limit} and may not {action}; see `faasm user whoami`");
    ApiError::new(Errno::Perm, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADMIN_ROUTE: bool = true;
    const USER_ROUTE: bool = false;

    fn allows(scope: &TokenScope, line: &str, is_for_admins: bool) -> bool {
        let (method, target) = line.split_once(' ').unwrap();
        let (route, query) = target.split_once('?').map_or((target, None), |(r, q)| (r, Some(q)));
        let method = &method.parse().unwrap();
        check_request(scope, RoutedRequest { method, route, is_for_admins, query }).is_ok()
    }

    fn invoker() -> TokenScope {
        TokenScope::invoke(&["alice/f".parse().unwrap()]).unwrap()
    }

    #[test]
    fn a_new_route_is_closed_unless_it_is_a_read_for_any_user() {
        assert!(allows(&TokenScope::ReadOnly, "GET /v1/new", USER_ROUTE));
        assert!(allows(&TokenScope::ReadOnly, "HEAD /metrics", ADMIN_ROUTE));
        assert!(!allows(&TokenScope::ReadOnly, "GET /v1/new", ADMIN_ROUTE));
        assert!(!allows(&invoker(), "GET /v1/new", USER_ROUTE));
        for method in ["POST", "PUT", "PATCH", "DELETE"] {
            for scope in [TokenScope::ReadOnly, invoker()] {
                assert!(
                    !allows(&scope, &format!("{method} /v1/calls/{{id}}"), USER_ROUTE),
                    "{method}"
                );
            }
        }
    }

    #[test]
    fn an_invocation_may_have_arguments_but_no_environment_or_unlisted_parameter() {
        let invoke =
            |query| allows(&invoker(), &format!("POST {}?{query}", INVOCATIONS[0]), USER_ROUTE);
        assert!(invoke("arg=env%3DA&async&timeout=1s&mpi=2"));
        assert!(invoke("near=key&batch=b") && !invoke("cpus=0") && !invoke("reserve_memory=1GiB"));
        for query in ["env=A%3D1", "arg=x&%65nv=A%3D1", "ENV=A%3D1", "mpi=2&stdin", "new=1"] {
            assert!(!invoke(query), "{query}");
        }
    }
}
