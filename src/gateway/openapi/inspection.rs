//! Operations for stacks and profiles.

use faasm_api::profiles::ProfileView;
use faasm_api::stacks::StacksView;

use super::operation::OperationSet;
use super::operation::ParameterKind::{Switch, Text, Time};

const DURATION: &str = "How long to sample, at most 20 seconds. Defaults to 5 seconds.";
const SESSION: &str = "Instead of `duration`: 32 random hexadecimal digits. The first request starts \
                       sampling, and each returns the samples since the previous one. Sampling stops \
                       30 seconds after the last request.";
const LAST: &str = "With `session`: stop sampling now.";
const ACTOR: &str = "Select only the actor with this key.";

pub fn describe(api: &mut OperationSet) {
    api.tag = "calls";
    api.add(
        "GET /v1/calls/{id}/stack",
        "getCallStack",
        "Show where a call and its descendants are",
    )
    .returns::<StacksView>();
    api.add("GET /v1/calls/{id}/profile", "getCallProfile", "Sample a call and its descendants")
        .query("duration", Time, DURATION)
        .query("session", Text, SESSION)
        .query("last", Switch, LAST)
        .returns::<ProfileView>();
    api.tag = "functions";
    api.add(
        "GET /v1/functions/{user}/{name}/stack",
        "getFunctionStack",
        "Show where a function's calls are",
    )
    .query("actor", Text, ACTOR)
    .returns::<StacksView>();
    api.add(
        "GET /v1/functions/{user}/{name}/profile",
        "getFunctionProfile",
        "Sample a function's calls",
    )
    .query("duration", Time, DURATION)
    .query("session", Text, SESSION)
    .query("last", Switch, LAST)
    .query("actor", Text, ACTOR)
    .query("trace", Text, "Instead, select the user's calls that have this W3C trace id.")
    .returns::<ProfileView>();
}
