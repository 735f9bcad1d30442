//! Decides which routes are audited, and describes a request without anything confidential.

use faasm_types::id::Name;
use percent_encoding::percent_decode_str;

use crate::admission::scope::INVOCATIONS;
use crate::input::query;

/// Routes under these prefixes belong to the data plane, which is too fast for a Raft entry each.
const DATA_PLANE: &[&str] = &[
    "/v1/calls",
    "/v1/state",
    "/v1/files",
    "/v1/objects",
    "/v1/object-sessions",
    "/v1/object-releases",
];

/// The actions whose name differs from the one that [`derived_name`] gives.
const NAMES: &[(&str, &str)] = &[
    ("function.put", "function.upload"),
    ("function.patch", "function.config"),
    ("function.module.get", "function.download"),
    ("actor.failed.retry", "actor.retry"),
    ("actor.failed.discard", "actor.discard"),
    ("schedule.put", "schedule.add"),
    ("secret.put", "secret.set"),
    ("user.put", "user.add"),
    ("user.patch", "user.set"),
    ("user.token", "token.create"),
    ("user.token.delete", "token.revoke"),
    ("node.token", "join-token.create"),
    ("node.token.delete", "join-token.revoke"),
    ("node.drain.put", "node.drain"),
    ("node.drain.delete", "node.undrain"),
    ("node.replica.put", "cluster.replicas"),
    ("backup.get", "cluster.backup"),
    ("gc", "cluster.gc"),
    ("backup.stored.put", "cluster.backup-stored"),
    ("restore.put", "cluster.restore"),
    ("restore.delete", "cluster.restore-abandon"),
];

/// The query parameters that are recorded. Others, such as `env` and `arg`, may be confidential.
const RECORDED_PARAMETERS: &[&str] = &[
    "authority",
    "bytes",
    "cron",
    "domain",
    "expires",
    "finish",
    "force",
    "function",
    "functions",
    "http",
    "invoke",
    "keep_settings",
    "label",
    "net",
    "public",
    "read_only",
    "requests",
    "role",
    "running",
    "version_number",
    "with_actors",
];
/// Bounds the size of an event.
const MAX_DETAIL_CHARS: usize = 200;
/// The length of a token's id. If the token itself is given by mistake, the rest is not recorded.
const TOKEN_ID_CHARS: usize = 12;

pub struct AuditedRoute {
    pub method: &'static str,
    pub pattern: &'static str,
    /// `None` if successful requests are not recorded.
    pub action: Option<String>,
}

impl AuditedRoute {
    pub fn new(method: &'static str, pattern: &'static str) -> Self {
        let is_export = pattern.ends_with("/backup") || pattern.ends_with("/module");
        let is_data_plane = INVOCATIONS.contains(&pattern)
            || pattern.contains("{*")
            || DATA_PLANE.iter().any(|prefix| pattern.starts_with(prefix));
        let action = (!is_data_plane && (method != "GET" || is_export)).then(|| {
            let derived = derived_name(method, pattern);
            let renamed = NAMES.iter().find(|(from, _)| *from == derived);
            renamed.map_or(derived, |(_, to)| (*to).to_owned())
        });
        Self { method, pattern, action }
    }

    /// Whether the router would choose this route, unless a more specific one matches too.
    pub fn matches(&self, method: &str, path: &str) -> bool {
        if self.method != if method == "HEAD" { "GET" } else { method } {
            return false;
        }
        let mut segments = path.split('/');
        for expected in self.pattern.split('/') {
            match segments.next() {
                Some(_) if expected.starts_with("{*") => return true,
                Some(found) if found == expected || expected.starts_with('{') => {}
                _ => return false,
            }
        }
        segments.next().is_none()
    }

    /// Joins the parameters of a matching path. One that is not a valid name becomes `?`.
    pub fn target(&self, path: &str) -> String {
        let pairs = self.pattern.split('/').zip(path.split('/'));
        let values =
            pairs.filter(|(expected, _)| expected.starts_with('{')).map(|(kind, value)| {
                match Name::new(&percent_decode_str(value).decode_utf8_lossy()) {
                    Ok(name) if kind == "{token}" => {
                        name.as_str().chars().take(TOKEN_ID_CHARS).collect()
                    }
                    Ok(name) => name.to_string(),
                    Err(_) => "?".to_owned(),
                }
            });
        values.collect::<Vec<String>>().join("/")
    }
}

/// The fixed segments of the path in the singular, and the method unless it is POST.
fn derived_name(method: &str, pattern: &str) -> String {
    let fixed = pattern.split('/').skip(2).filter(|segment| !segment.starts_with('{'));
    let words = fixed
        .map(|word| word.strip_suffix('s').filter(|stem| !stem.ends_with('s')).unwrap_or(word));
    words.chain((method != "POST").then_some(method)).collect::<Vec<_>>().join(".").to_lowercase()
}

/// Formats the recorded parameters of a query.
pub fn detail(query: Option<&str>) -> String {
    // The route rejects a malformed query, so the event loses nothing that took effect.
    let parameters = query::parse(query).unwrap_or_default();
    let recorded =
        parameters.iter().filter(|(name, _)| RECORDED_PARAMETERS.contains(&name.as_str()));
    let words = recorded.map(|(name, value)| match value.is_empty() {
        true => name.clone(),
        false => format!("{name}={value}"),
    });
    let text = words.collect::<Vec<_>>().join(" ");
    text.chars().filter(|c| !c.is_control()).take(MAX_DETAIL_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_route_is_audited_unless_it_reads_or_is_in_the_data_plane() {
        let action = |method, pattern| AuditedRoute::new(method, pattern).action;
        assert_eq!(action("POST", "/v1/widgets/{name}/polish").unwrap(), "widget.polish");
        assert_eq!(action("DELETE", "/v1/widgets/{name}").unwrap(), "widget.delete");
        assert_eq!(action("GET", "/v1/backup").unwrap(), "cluster.backup");
        assert_eq!(action("GET", "/v1/widgets"), None);
        assert_eq!(action("POST", "/v1/functions/{user}/{name}/invoke"), None);
        assert_eq!(action("PUT", "/v1/files/{user}"), None);
    }

    /// A route that is added to the data plane by mistake would cost a Raft entry per request.
    #[test]
    fn every_action_is_documented() {
        let manual = include_str!("../../../docs/operations/audit.md");
        for (method, pattern) in crate::routes::paths() {
            let Some(action) = AuditedRoute::new(method, pattern).action else { continue };
            let (kind, verb) = action.split_once('.').unwrap_or((&action, ""));
            let mut rows = manual.lines().filter(|row| row.starts_with(&format!("| `{kind}.")));
            let is_listed = rows.any(|row| row.contains(&format!(".{verb}`")));
            assert!(
                is_listed,
                "{method} {pattern}: list `{action}` in docs/operations/audit.md, or exclude it"
            );
        }
    }

    #[test]
    fn nothing_confidential_is_taken_from_the_path_or_the_query() {
        let secret = AuditedRoute::new("PUT", "/v1/secrets/{user}/{name}");
        assert!(
            secret.matches("PUT", "/v1/secrets/a/b") && !secret.matches("PUT", "/v1/secrets/a")
        );
        assert_eq!(secret.target("/v1/secrets/alice/a%2Eb"), "alice/a.b");
        assert_eq!(secret.target("/v1/secrets/alice/KEY=hunter2"), "alice/?");
        let revoke = AuditedRoute::new("DELETE", "/v1/users/{user}/tokens/{token}");
        assert_eq!(revoke.target("/v1/users/a/tokens/0123456789abcdef"), "a/0123456789ab");
        assert_eq!(
            detail(Some("env=A%3Dhunter2&role=admin&force&label=%1b")),
            "role=admin force label="
        );
    }
}
