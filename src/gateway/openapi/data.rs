//! Operations on values and files.

use faasm_api::calls::DeletedView;
use faasm_api::files::{FileView, FilesView, UsageView};
use faasm_api::values::{InfoView, LocksView, ShardsView, ValueView, ValuesView};

use super::operation::ParameterKind::{Number, Switch, Text};
use super::operation::{ANY, BYTES, OperationBuilder, OperationSet};

pub fn describe(api: &mut OperationSet) {
    api.tag = "state";
    state(api);
    api.tag = "files";
    files(api);
    file_views(api);
}

fn file_views(api: &mut OperationSet) {
    api.add("GET /v1/file-content/{user}/{path}", "getFileContent", "Read the bytes of a file")
        .with(ranged_read);
    api.add("GET /v1/file-info/{user}/{path}", "getFileInfo", "Show the metadata of an entry")
        .returns::<FileView>();
    api.add("GET /v1/file-usage/{user}/{path}", "getFileUsage", "Show the size of a directory")
        .returns::<UsageView>();
    api.add("GET /v1/file-archive/{user}/{path}", "getFileArchive", "Download a directory")
        .response(200, "A tar archive.")
        .raw("application/x-tar");
    for (request, id, summary) in [
        ("GET /v1/file-list/{user}", "listRootDirectory", "List a user's root directory"),
        ("GET /v1/file-list/{user}/{path}", "listDirectory", "List a directory"),
    ] {
        api.add(request, id, summary)
            .query("after", Text, "The `next` value of the previous page.")
            .query("limit", Number, "The page size, 1 to 10,000. Defaults to 1,000.")
            .returns::<FilesView>();
    }
}

fn state(api: &mut OperationSet) {
    api.add("GET /v1/state/{user}", "listValues", "List values")
        .query("prefix", Text, "List only keys with this prefix.")
        .query("after", Text, "The `next` value of the previous page.")
        .query("limit", Number, "The page size, 1 to 1,000.")
        .returns::<ValuesView>();
    api.add("GET /v1/state/{user}/{key}", "getValue", "Read a value or its metadata")
        .query("info", Switch, "Return the JSON of `getValueInfo` instead.")
        .with(ranged_read)
        .raw(ANY);
    api.add("GET /v1/value-content/{user}/{key}", "getValueContent", "Read the bytes of a value")
        .with(ranged_read);
    api.add("GET /v1/value-info/{user}/{key}", "getValueInfo", "Show the metadata of a value")
        .returns::<InfoView>();
    api.add("PUT /v1/state/{user}/{key}", "putValue", "Write a value")
        .query("offset", Number, "Write at this offset instead of replacing the value.")
        .query("append", Switch, "Append the body, of at most 1 MiB, as one element.")
        .with(conditions)
        .body("The data to write.")
        .response(201, "The value was created.")
        .json::<ValueView>()
        .with(version)
        .returns::<ValueView>()
        .with(version);
    api.add("DELETE /v1/state/{user}/{key}", "deleteValue", "Remove a value")
        .with(conditions)
        .returns::<DeletedView>();
    api.add("GET /v1/locks", "listLocks", "List global locks with holders and waiters")
        .query("user", Text, "List only locks on this user's values.")
        .returns::<LocksView>();
    api.add("GET /v1/shards", "listShards", "List shards with their primaries")
        .returns::<ShardsView>();
}

fn files(api: &mut OperationSet) {
    for (path, id, what) in [
        ("/v1/files/{user}", "Root", "a user's root directory"),
        ("/v1/files/{user}/", "RootFolder", "a user's root directory"),
        ("/v1/files/{user}/{path}", "File", "a file or directory"),
    ] {
        api.add(&format!("GET {path}"), &format!("get{id}"), &format!("Read {what}"))
            .query("after", Text, "For a directory: the `next` value of the previous page.")
            .query("most", Number, "For a directory: the page size, 1 to 10,000.")
            .query("info", Switch, "Return the JSON of `getFileInfo` instead.")
            .query("usage", Switch, "Return the JSON of `getFileUsage` instead.")
            .query("pack", Switch, "Return the tar archive of `getFileArchive` instead.")
            .with(ranged_read)
            .response(
                200,
                "A file's bytes, the JSON of `listDirectory`, or what a parameter selects.",
            )
            .raw(ANY);
        api.add(&format!("PUT {path}"), &format!("put{id}"), &format!("Write {what}"))
            .query("folder", Switch, "Create a directory.")
            .query("link", Text, "Create a symbolic link to this path.")
            .query("unpack", Switch, "Unpack the body, a plain or gzipped tar archive, here.")
            .with(file_write)
            .json::<UsageView>();
    }
    api.add("DELETE /v1/files/{user}/{path}", "deleteFile", "Remove a file or directory")
        .query("recursive", Switch, "Also remove the directory's contents.")
        .with(file_conditions)
        .returns::<DeletedView>();
    api.add("POST /v1/files/{user}/{path}", "moveFile", "Move or copy a file or directory")
        .query("rename", Text, "Move the entry to this path.")
        .query("copy", Text, "Copy the entry to this path.")
        .query("parents", Switch, "Create missing parent directories.")
        .with(file_conditions)
        .returns::<FileView>();
}

/// Describes a conditional range read. The 200 response comes last, so that the caller can extend
/// it.
pub fn ranged_read(operation: &mut OperationBuilder<'_>) {
    operation
        .with(conditions)
        .header("Range", "A single byte range, such as `bytes=0-99`.")
        .header("If-Range", "Apply `Range` only at this version; otherwise return all bytes.")
        .header("If-Modified-Since", "For a file: return it only if it changed after this date.")
        .response(304, "The version matches `If-None-Match`.")
        .with(version)
        .response(206, "The requested range.")
        .raw(BYTES)
        .with(version)
        .response_header("Content-Range", "The returned range and the total size.")
        .response(200, "The content, or the representation that a parameter selects.")
        .raw(BYTES)
        .with(version)
        .response_header("Last-Modified", "For a file: its modification time.")
        .response_header("Accept-Ranges", "`bytes`.");
}

/// Describes a file write. The 200 response comes last, so that the caller can extend it.
pub fn file_write(operation: &mut OperationBuilder<'_>) {
    operation
        .query("parents", Switch, "Create missing parent directories.")
        .query("mode", Text, "The permissions in octal, such as `644`.")
        .query("modified", Text, "The modification time, such as `2026-12-22T05:01:06Z`.")
        .with(file_conditions)
        .body("The file's content.")
        .response(201, "The entry was created.")
        .json::<FileView>()
        .with(version)
        .returns::<FileView>()
        .with(version);
}

/// The preconditions of a request that changes files.
pub fn file_conditions(operation: &mut OperationBuilder<'_>) {
    operation.with(conditions).header(
        "If-Unmodified-Since",
        "Proceed only if the entry has not changed since this date.",
    );
}

fn conditions(operation: &mut OperationBuilder<'_>) {
    operation
        .header("If-Match", "Proceed only at one of these versions; with `*`, only if it exists.")
        .header(
            "If-None-Match",
            "Proceed only at other versions; with `*`, only if it does not exist.",
        );
}

fn version(operation: &mut OperationBuilder<'_>) {
    operation.response_header("ETag", "The version.");
}
