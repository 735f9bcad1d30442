//! Operations on functions: uploads, invocations and schedules.

use faasm_api::actors::GENERATION_HEADER;
use faasm_api::calls::{
    CALL_HEADER, DeletedView, FunctionView, FunctionsView, NODE_HEADER, RESULT_HEADER,
    SETTINGS_HEADER, ScheduleView, SchedulesView, SubmittedView,
};
use faasm_api::monitor::ActivityView;
use faasm_api::schedules::DeletedFunctionView;
use faasm_api::versions::VersionsView;
use faasm_wire::function::FunctionSettings;

use super::operation::ParameterKind::{
    self, Decimal, Number, OneOf, RepeatedText, Size, Switch, Text, Time,
};
use super::operation::{BYTES, OperationBuilder, OperationSet, TEXT};

const POLICY: ParameterKind = OneOf(&["bin-pack", "spread", "locality"]);

pub fn describe(api: &mut OperationSet) {
    api.tag = "functions";
    registry(api);
    invoke(api);
    api.tag = "schedules";
    schedules(api);
}

fn registry(api: &mut OperationSet) {
    api.add("GET /v1/functions", "listFunctions", "List functions")
        .query("user", Text, "List only this user's functions.")
        .returns::<FunctionsView>();
    api.add("GET /v1/function-activity", "listActivity", "Show recent calls by function")
        .query("function", Text, "Show only `USER/NAME`.")
        .returns::<ActivityView>();
    api.add("GET /v1/functions/{user}/{name}", "getFunction", "Show a function")
        .returns::<FunctionView>();
    api.add("PUT /v1/functions/{user}/{name}", "uploadFunction", "Upload a function")
        .with(settings_parameters)
        .query("keep_settings", Switch, "Start from the current settings instead of the defaults.")
        .query("if_changed", Switch, "With `keep_settings`: do not add an identical version.")
        .query("declared", RepeatedText, "The settings that come from a project's manifest.")
        .query("preset", OneOf(&["mpi"]), "Raise the default limits to those of an MPI program.")
        .body("The WebAssembly module, or a package of a module and its layers.")
        .returns::<FunctionView>();
    api.add(
        "PATCH /v1/functions/{user}/{name}",
        "configureFunction",
        "Change a function's settings",
    )
    .with(settings_parameters)
    .returns::<FunctionView>();
    api.add("DELETE /v1/functions/{user}/{name}", "deleteFunction", "Remove a function")
        .query("with_actors", Switch, "Also delete its actors, instead of failing if it has any.")
        .returns::<DeletedFunctionView>();
    api.add(
        "GET /v1/functions/{user}/{name}/versions",
        "listVersions",
        "List a function's versions",
    )
    .returns::<VersionsView>();
    api.add("POST /v1/functions/{user}/{name}/rollback", "rollBack", "Restore an earlier version")
        .query("version_number", Number, "The version to restore. Defaults to the previous one.")
        .returns::<FunctionView>();
    api.add("GET /v1/functions/{user}/{name}/module", "downloadModule", "Download a module")
        .query("version_number", Number, "The version. Defaults to the current one.")
        .response(200, "The module, or the package if it has layers.")
        .raw(BYTES);
}

fn settings_parameters(operation: &mut OperationBuilder<'_>) {
    operation
        .query("unset", RepeatedText, "A setting to remove first, such as `public` or `env=NAME`.")
        .query("memory", Size, "The memory limit of an instance. Defaults to 1 GiB.")
        .query("run_time", Time, "The run time limit of a call. Defaults to 5 minutes.")
        .query(
            "output",
            RepeatedText,
            "The output limit, such as `64MiB`, or `stdout` to return stdout.",
        )
        .query("log", Size, "The maximum log size. Defaults to 1 MiB.")
        .query("instances", Number, "The maximum number of concurrent instances per node.")
        .query("threads", Number, "The maximum running threads. Defaults to the node's core count.")
        .query("cpus", Decimal, "The cores that each call reserves.")
        .query("reserve_memory", Size, "The memory that each call reserves.")
        .query("policy", POLICY, "The placement policy for the function's calls.")
        .query("retries", Number, "How many times a call is retried, at most 100.")
        .query("pin", Text, "The only nodes that may run it, as in `n1,n2`.")
        .query("actor", OneOf(&["volatile", "durable"]), "Run the function as actors.")
        .query("http", Switch, "Serve the function as a web endpoint.")
        .query("public", Switch, "Let the endpoint accept requests without a token.")
        .query("domain", RepeatedText, "A host name whose requests the endpoint serves.")
        .query(
            "on_disconnect",
            OneOf(&["finish", "cancel"]),
            "The effect of a client's disconnect.",
        )
        .query("snapshot", Switch, "Initialize the function once, and start calls from a snapshot.")
        .json_header::<FunctionSettings>(
            SETTINGS_HEADER,
            "The environment, secrets and other settings.",
        );
}

fn invoke(api: &mut OperationSet) {
    api.add("POST /v1/functions/{user}/{name}/call", "callFunction", "Call a function")
        .with(invocation)
        .response(200, "The output, regardless of the return value.")
        .with(call_result);
    api.add("POST /v1/functions/{user}/{name}/invoke", "invoke", "Call a function, with its log")
        .with(invocation)
        .query("stream", Switch, "Stream the log as the response body.")
        .query(
            "logs",
            Switch,
            "If the call prints anything, respond with frames of log and outcome.",
        )
        .query("announce", Switch, "With `logs`, also respond with frames after 50 ms of silence.")
        .query(
            "fail",
            OneOf(&["status"]),
            "For curl: if the return value is not 0, send the output with status 502, not 200.",
        )
        .response(200, "The output, regardless of the return value; with `stream`, the log.")
        .with(call_result)
        .raw(TEXT)
        .raw("application/vnd.faasm.frames");
}

fn invocation(operation: &mut OperationBuilder<'_>) {
    operation
        .with(call_parameters)
        .query("async", Switch, "Respond with 202 as soon as the call is accepted.")
        .query("in", Time, "Like `async`, but start after this delay.")
        .query("at", Text, "Like `async`, but start at this time, such as `2030-01-31T18:00:00Z`.")
        .query("mpi", Number, "Run an MPI job with this number of ranks.")
        .query("map_by", OneOf(&["slot", "node"]), "With `mpi`: how ranks are mapped to nodes.")
        .query("hosts", Text, "With `mpi`: the nodes, with their slots, as in `n1:4,n2`.")
        .query("tag_output", Switch, "With `mpi`: prefix each log line with its rank.")
        .query("stdin", Switch, "With `mpi`: stdin is sent while the job runs.")
        .query("checkpoint", Switch, "With `mpi`: allow the job to be suspended and moved.")
        .query("checkpoint_every", Time, "With `mpi`: also take checkpoints at this interval.")
        .query(
            "checkpoint_anywhere",
            Switch,
            "With `mpi`: ranks also stop in loops and collectives.",
        )
        .query("retries", Number, "With `mpi`: how often to restart after the loss of a node.")
        .query("queue", Switch, "With `mpi`: wait for free cores and memory.")
        .query("cores_per_rank", Text, "With `mpi`: the cores that each rank waits for.")
        .query("memory_per_rank", Text, "With `mpi`: the memory that each rank waits for.")
        .query(
            "ranks_per_node",
            Number,
            "With `mpi`: wait for nodes that each take this many ranks.",
        )
        .header("Idempotency-Key", "A retry with the same key returns the original result.")
        .header("traceparent", "W3C trace context: the call's spans join this trace.")
        .response(202, "The call was accepted.")
        .json::<SubmittedView>();
}

fn schedules(api: &mut OperationSet) {
    api.add("GET /v1/schedules", "listSchedules", "List schedules")
        .query("user", Text, "List only this user's schedules.")
        .query("limit", Number, "The page size, 1 to 1,000. Defaults to 1,000.")
        .query("after", Text, "The `next` value of the previous page.")
        .returns::<SchedulesView>();
    api.add("PUT /v1/schedules/{user}/{name}", "putSchedule", "Call a function on a schedule")
        .required("function", "The name of a function of the same user.")
        .required("cron", "[Second,] minute, hour, day of the month, month, weekday[, year].")
        .query("zone", Text, "The time zone, such as `Europe/Berlin`. Defaults to UTC.")
        .with(call_parameters)
        .returns::<ScheduleView>();
    api.add("DELETE /v1/schedules/{user}/{name}", "deleteSchedule", "Remove a schedule")
        .returns::<DeletedView>();
    api.add("POST /v1/schedules/{user}/{name}/run", "runSchedule", "Run a schedule's call now")
        .response(202, "The call was accepted.")
        .json::<SubmittedView>();
    api.add("POST /v1/schedules/{user}/{name}/pause", "pauseSchedule", "Pause a schedule")
        .returns::<ScheduleView>();
    api.add("POST /v1/schedules/{user}/{name}/resume", "resumeSchedule", "Resume a schedule")
        .returns::<ScheduleView>();
}

fn call_parameters(operation: &mut OperationBuilder<'_>) {
    operation
        .query("arg", RepeatedText, "Arguments of `main`.")
        .query("env", RepeatedText, "Environment variables, each as `NAME=VALUE`.")
        .query(
            "timeout",
            Time,
            "Covers the call tree. Defaults to the run time limit, but at least 5 minutes.",
        )
        .query("actor", Text, "Send the input as a message to the actor with this key.")
        .with(message_conditions)
        .with(placement_parameters)
        .query("node", Text, "The only nodes that may run it, as in `n1,n2`.")
        .query("memory_estimate", Size, "The memory that a call of its batch is expected to use.")
        .query("batch", Text, "A label that groups calls of the function into a batch.")
        .body("The input.");
}

pub fn message_conditions(operation: &mut OperationBuilder<'_>) {
    operation.query("must_exist", Switch, "Fail instead of creating the actor.").query(
        "generation",
        Number,
        "Fail unless the actor has this generation.",
    );
}

pub fn placement_parameters(operation: &mut OperationBuilder<'_>) {
    operation
        .query("policy", POLICY, "The placement policy.")
        .query("cpus", Decimal, "The cores to reserve. Defaults to the function's setting.")
        .query("reserve_memory", Size, "The memory to reserve. Defaults to the function's setting.")
        .query("near", Text, "The key of a value near which the call prefers to run.")
        .query("near_object", Text, "The reference of an object near which it prefers to run.");
}

fn call_result(operation: &mut OperationBuilder<'_>) {
    operation
        .raw(BYTES)
        .response_header(RESULT_HEADER, "The function's return value, 0 to 255.")
        .response_header(CALL_HEADER, "The id of the call.")
        .response_header(NODE_HEADER, "The node that ran it.")
        .response_header(GENERATION_HEADER, "The generation of the actor that replied.");
}
