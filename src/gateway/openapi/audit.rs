//! The operation on the audit log.

use faasm_api::audit::AuditView;

use super::operation::OperationSet;
use super::operation::ParameterKind::{Number, OneOf, Text, Time};

pub fn describe(api: &mut OperationSet) {
    api.tag = "audit";
    api.add("GET /v1/audit", "listAuditEvents", "List the latest events of the audit log")
        .query("user", Text, "Only requests of this user.")
        .query("token", Text, "Only requests with the token that has this id.")
        .query("action", Text, "An action such as `function.upload`, or one part of it.")
        .query("target", Text, "A target such as `alice/hello`, or one part of it.")
        .query("outcome", OneOf(&["ok", "denied", "failed", "unknown"]), "Only this outcome.")
        .query("since", Time, "The maximum age, or the earliest time in RFC 3339 format.")
        .query("until", Time, "The minimum age, or the latest time in RFC 3339 format.")
        .query("limit", Number, "The number of events, 1 to 20,000. Defaults to 100.")
        .returns::<AuditView>();
}
