//! Operations on calls and MPI jobs.

use faasm_api::call_details::CallRequestView;
use faasm_api::calls::{CallView, CallsView, CancelledView, DeletedView, StdinView, SubmittedView};
use faasm_api::checkpoints::{LOG_ATTEMPT_HEADER, LOG_OFFSET_HEADER};
use faasm_api::files::{JobFilesView, WantedView};
use faasm_api::monitor::SpansView;

use super::data::{file_conditions, file_write, ranged_read};
use super::operation::ParameterKind::{Number, Switch, Text, Time};
use super::operation::{BYTES, OperationSet, TEXT};

pub fn describe(api: &mut OperationSet) {
    api.tag = "calls";
    calls(api);
    api.tag = "jobs";
    jobs(api);
}

fn calls(api: &mut OperationSet) {
    api.add("GET /v1/calls", "listCalls", "List active or finished calls")
        .query("user", Text, "List only this user's calls.")
        .query("limit", Number, "The page size, 1 to 10,000. Defaults to 1,000.")
        .query(
            "phase",
            Text,
            "A subset of `queued,running,done,failed`, or `all`. Lists root calls.",
        )
        .query("function", Text, "List only root calls of `USER/NAME`, including finished ones.")
        .query("after", Text, "The `next` value of the previous page.")
        .returns::<CallsView>();
    api.add("GET /v1/calls/{id}", "getCall", "Show the record of a call")
        .query("wait", Time, "How long to wait for the call to finish, at most 5 minutes.")
        .returns::<CallView>();
    api.add("DELETE /v1/calls/{id}", "cancelCall", "Cancel a call and its descendants")
        .query("graceful", Switch, "First ask the call to stop by itself, for up to 10 s.")
        .query("recursive", Switch, "With `graceful`, `false` lets its descendants continue.")
        .query("sigterm", Switch, "First give the ranks of a job 5 s to handle SIGTERM.")
        .query(
            "keep_checkpoint",
            Switch,
            "With `sigterm`, save the job before that, and keep its checkpoint.",
        )
        .response(
            200,
            "Cancellation was requested. If the call had finished, `ended` is its record.",
        )
        .json::<CancelledView>();
    api.add("POST /v1/calls/{id}/retry", "retryCall", "Retry a failed durable call")
        .response(202, "The new call was accepted.")
        .json::<SubmittedView>();
    api.add("GET /v1/calls/{id}/request", "getCallRequest", "Show how a call was invoked")
        .returns::<CallRequestView>();
    api.add("GET /v1/calls/{id}/input", "getInput", "Read the input of a call")
        .response(200, "The input, if it is retained.")
        .raw(BYTES);
    api.add("GET /v1/calls/{id}/output", "getOutput", "Read the output of a call")
        .query("failed", Switch, "Return the output even if the call failed.")
        .response(200, "The output.")
        .raw(BYTES);
    api.add("GET /v1/calls/{id}/logs", "getLog", "Read the log of a call")
        .query("follow", Switch, "Stream the log until the call finishes.")
        .query("attempt", Number, "With `offset`: the attempt that was read last, at first 0.")
        .query("offset", Number, "With `follow`: continue a job's log here, until it restarts.")
        .response(200, "What the call wrote to stdout and stderr.")
        .response_header(LOG_ATTEMPT_HEADER, "With `offset`: the attempt whose log this is.")
        .response_header(LOG_OFFSET_HEADER, "With `offset`: where in that log the body starts.")
        .raw(BYTES)
        .raw(TEXT);
    api.add("GET /v1/calls/{id}/tree", "getTree", "Show the call tree that contains a call")
        .query("limit", Number, "The maximum number of spans, 1 to 5,000. Defaults to 1,000.")
        .returns::<SpansView>();
}

fn jobs(api: &mut OperationSet) {
    api.add("GET /v1/jobs", "listJobs", "List active and recently finished MPI jobs")
        .query("limit", Number, "The maximum number of jobs, 1 to 5,000. Defaults to 1,000.")
        .returns::<SpansView>();
    api.add("POST /v1/calls/{id}/suspend", "suspendJob", "Save a job and stop its ranks")
        .returns::<CallView>();
    api.add("POST /v1/calls/{id}/resume", "resumeJob", "Continue a suspended job")
        .returns::<CallView>();
    api.add(
        "POST /v1/calls/{id}/continue",
        "continueJob",
        "Continue a failed job from its checkpoint",
    )
    .query("timeout", Time, "The timeout of the new job; by default that of the failed one.")
    .response(202, "The job that continues it, or the job itself if it has not failed.")
    .json::<SubmittedView>();
    api.add("POST /v1/calls/{id}/signal", "signalJob", "Send a signal to the ranks of a job")
        .query("name", Text, "`SIGUSR1` or `SIGUSR2`.")
        .returns::<CallView>();
    api.add("PUT /v1/calls/{id}/stdin", "sendStdin", "Send stdin to a job")
        .query("at", Number, "The offset of the body's first byte.")
        .query("end", Switch, "Close stdin after this body.")
        .body("At most 64 KiB.")
        .returns::<StdinView>();
    api.add("GET /v1/calls/{id}/files", "listJobFiles", "List the files that ranks wrote")
        .query("since", Number, "List only changes since the response that had this `at` value.")
        .returns::<JobFilesView>();
    api.add("DELETE /v1/calls/{id}/files", "deleteJobFiles", "Free the files of a completed job")
        .returns::<DeletedView>();
    api.add("GET /v1/calls/{id}/files/{path}", "getJobFile", "Read a file of a job")
        .with(ranged_read);
    api.add("PUT /v1/calls/{id}/files/{path}", "putJobFile", "Write a file of a job")
        .with(file_write);
    api.add("DELETE /v1/calls/{id}/files/{path}", "deleteJobFile", "Remove a file of a job")
        .with(file_conditions)
        .returns::<DeletedView>();
    api.add("GET /v1/calls/{id}/wanted", "listWantedParts", "List the file parts that ranks need")
        .query("wait", Time, "How long to wait for a part to be needed, at most 20 seconds.")
        .returns::<WantedView>();
    api.add("PUT /v1/calls/{id}/wanted/{part}", "sendPart", "Upload a part of a file")
        .query("keep", Switch, "Cache the part for the user's later jobs.")
        .body("The bytes of the part.")
        .returns::<WantedView>();
    api.add("POST /v1/calls/{id}/wanted/{part}", "offerPart", "Reuse a cached part of a file")
        .required("hash", "The BLAKE3 hash of the part, in hexadecimal.")
        .response(200, "Lists the part if it must still be uploaded.")
        .json::<WantedView>();
}
