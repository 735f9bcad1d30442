//! Applies one operation to many actors.

use std::collections::BTreeMap;

use faasm_api::actors::ActorView;
use faasm_types::id::FunctionKey;
use faasm_util::plural::counted;
use faasm_wire::actors::ActorKey;
use parking_lot::Mutex;

use super::listing;
use crate::client::ClusterClient;
use crate::exit::{CliError, CliResult, ExitCodes};
use crate::function::request::has_code;
use crate::{GlobalArgs, out};

/// Enough for the writes to share their commits, and few enough actors to be awake at once.
const CONCURRENT_REQUESTS: usize = 8;
/// Errors that would recur for every remaining actor.
const FATAL_CODES: [&str; 2] = ["FAASM_EPERM", "FAASM_EUNAVAILABLE"];

#[derive(Debug, Default)]
pub struct BulkOutcome {
    changed: usize,
    unchanged: usize,
    /// The actors that were not tried, because of a fatal error.
    skipped: usize,
    /// By key.
    failed: BTreeMap<String, CliError>,
}

/// Applies `operation` to the `named` actors, or else to all that are selected.
pub fn apply_to(
    client: &ClusterClient,
    function: &FunctionKey,
    named: &[ActorKey],
    is_selected: fn(&ActorView) -> bool,
    operation: impl Fn(&str) -> CliResult<bool> + Sync,
) -> CliResult<BulkOutcome> {
    if !named.is_empty() {
        return Ok(apply(named.iter().cloned().map(String::from).collect(), operation));
    }
    let selected = listing::list(client, None, Some(function))?.into_iter().filter(is_selected);
    Ok(apply(selected.map(|actor| actor.key).collect(), |key| match operation(key) {
        // It was deleted after the listing.
        Err(error) if has_code(&error, "FAASM_ENOENT") => Ok(false),
        result => result,
    }))
}

/// Runs `operation`, which returns whether it changed the actor, for each key.
fn apply(keys: Vec<String>, operation: impl Fn(&str) -> CliResult<bool> + Sync) -> BulkOutcome {
    let threads = keys.len().min(CONCURRENT_REQUESTS);
    let (remaining, outcome) = (Mutex::new(keys.into_iter()), Mutex::new(BulkOutcome::default()));
    let work = || {
        for key in std::iter::from_fn(|| remaining.lock().next()) {
            let result = operation(&key);
            let mut outcome = outcome.lock();
            match result {
                Ok(true) => outcome.changed += 1,
                Ok(false) => outcome.unchanged += 1,
                Err(error) => {
                    if is_fatal(&error) {
                        outcome.skipped += remaining.lock().by_ref().count();
                    }
                    outcome.failed.insert(key, error);
                }
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(work);
        }
    });
    outcome.into_inner()
}

fn is_fatal(error: &CliError) -> bool {
    error.response.as_ref().is_none_or(|response| FATAL_CODES.contains(&response.code.as_str()))
}

impl BulkOutcome {
    /// Prints the outcome, and fails if any operation did. `verb` is in the past tense.
    pub fn report(self, globals: &GlobalArgs, verb: &str) -> CliResult<()> {
        let Self { changed, unchanged, skipped, ref failed } = self;
        let mut text = format!("{verb} {}", counted(changed, "actor"));
        for (count, label) in [(unchanged, "unchanged"), (skipped, "skipped")] {
            if count > 0 {
                text += &format!("; {count} {label}");
            }
        }
        let errors: BTreeMap<_, _> = failed.iter().map(|(key, it)| (key, &it.message)).collect();
        let view = serde_json::json!({
            "changed": changed, "unchanged": unchanged, "skipped": skipped, "failed": errors,
        });
        out::report(globals, &view, text)?;
        self.into_result()
    }

    /// Prints the errors, and fails if there are any.
    pub fn into_result(self) -> CliResult<()> {
        let Self { changed, failed, .. } = self;
        for (key, error) in &failed {
            out::note(format_args!("faasm: {key:?}: {}", error.message));
        }
        let Some(first) = failed.values().next() else { return Ok(()) };
        // The code of a rejection would claim that nothing was changed.
        let exit = if changed > 0 { ExitCodes::CallFailed } else { first.exit };
        Err(CliError::new(
            exit,
            format!("the command failed for {}", counted(failed.len(), "actor")),
        ))
    }
}

#[cfg(test)]
mod tests {
    use faasm_api::calls::ErrorView;
    use faasm_types::errno::{CallError, Errno};

    use super::*;

    fn fail_all(code: Errno) -> BulkOutcome {
        let error = CliError::from_response(&ErrorView::from(&CallError::new(code, "")));
        apply((0..100).map(|key| key.to_string()).collect(), |_| Err(error.clone()))
    }

    #[test]
    fn the_failure_of_an_actor_does_not_stop_the_others() {
        assert_eq!(fail_all(Errno::Failed).failed.len(), 100);
    }

    #[test]
    fn an_unavailable_cluster_is_not_asked_about_every_actor() {
        let BulkOutcome { failed, skipped, .. } = fail_all(Errno::Unavailable);
        assert!(failed.len() <= CONCURRENT_REQUESTS);
        assert_eq!(failed.len() + skipped, 100);
    }
}
