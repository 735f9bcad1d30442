//! Operations on actors.

use faasm_api::actors::{
    ActorImportView, ActorUpgradeView, ActorView, ActorsView, ChangedMessagesView,
    DeletedActorView, FailedMessagesView,
};

use super::functions::{message_conditions, placement_parameters};
use super::operation::OperationSet;
use super::operation::ParameterKind::{Number, Switch, Text, Time};
use crate::calls::call_frames::MEDIA_TYPE;

const KEY: &str = "The actor's key.";
const TIMEOUT: &str = "How long it may take, including the messages before it.";

pub fn describe(api: &mut OperationSet) {
    api.tag = "actors";
    api.add("POST /v1/functions/{user}/{name}/messages", "sendMessages", "Send ordered messages")
        .required("actor", KEY)
        .required("sender", "32 random hexadecimal digits that the client chooses.")
        .required("first", "The number of the first message. A sender starts at 1.")
        .query("ack", Number, "The client has the outcomes of all messages up to this number.")
        .query("timeout", Time, "The deadline of each message.")
        .with(message_conditions)
        .with(placement_parameters)
        .header("traceparent", "W3C trace context: the messages' spans join this trace.")
        .body("One frame for each message, at most 1,024.")
        .response(200, "Frames with the last accepted number, and then the logs and outcomes.")
        .raw(MEDIA_TYPE);
    api.add("GET /v1/actors", "listActors", "List actors")
        .query("user", Text, "List only this user's actors.")
        .query("function", Text, "List only those of `USER/NAME`.")
        .query("limit", Number, "The page size, 1 to 1,000. Defaults to 1,000.")
        .query("after", Text, "The `next` value of the previous page.")
        .returns::<ActorsView>();
    api.add("GET /v1/actors/{user}/{name}", "getActor", "Show an actor")
        .required("actor", KEY)
        .returns::<ActorView>();
    api.add("DELETE /v1/actors/{user}/{name}", "deleteActor", "Delete an actor")
        .required("actor", KEY)
        .returns::<DeletedActorView>();
    api.add("POST /v1/actors/{user}/{name}/upgrade", "upgradeActor", "Upgrade an actor's code")
        .required("actor", KEY)
        .query("timeout", Time, TIMEOUT)
        .query(
            "force",
            Switch,
            "Stop an actor that cannot hibernate, if a second instance does not fit.",
        )
        .returns::<ActorUpgradeView>();
    api.add("POST /v1/actors/{user}/{name}/export", "exportActor", "Export an actor's state")
        .required("actor", KEY)
        .query("timeout", Time, TIMEOUT)
        .response(200, "The output of its save hook.")
        .raw("application/octet-stream");
    api.add("POST /v1/actors/{user}/{name}/import", "importActor", "Replace an actor's state")
        .required("actor", KEY)
        .query("timeout", Time, TIMEOUT)
        .body("The input of the load hook.")
        .returns::<ActorImportView>();
    describe_failed(api);
}

fn describe_failed(api: &mut OperationSet) {
    const IDS: &str =
        "The ids of failed messages, separated by commas. Defaults to all dead letters.";
    let path = "/v1/actors/{user}/{name}/failed";
    api.add(&format!("GET {path}"), "listFailedMessages", "List an actor's failed messages")
        .required("actor", KEY)
        .returns::<FailedMessagesView>();
    api.add(&format!("GET {path}/input"), "getFailedInput", "Download a failed message's input")
        .required("actor", KEY)
        .required("id", "The id of the failed message.")
        .response(200, "The input.")
        .raw("application/octet-stream");
    api.add(&format!("POST {path}/retry"), "retryFailedMessages", "Retry failed messages")
        .required("actor", KEY)
        .query("id", Text, IDS)
        .returns::<ChangedMessagesView>();
    api.add(&format!("POST {path}/discard"), "discardFailedMessages", "Delete failed messages")
        .required("actor", KEY)
        .query("id", Text, IDS)
        .returns::<ChangedMessagesView>();
}
