//! Operations on objects.

use faasm_api::objects::{ObjectRelease, ObjectSessionView, ObjectView};

use super::operation::ParameterKind::{Number, Text};
use super::operation::{BYTES, OperationSet, TEXT};

pub fn describe(api: &mut OperationSet) {
    api.tag = "objects";
    api.add("POST /v1/object-sessions/{user}/{session}/objects", "putObject", "Create an object")
        .body("The object, of at most 4 GiB. `Content-Length` is required.")
        .returns::<ObjectView>();
    api.add("PUT /v1/object-sessions/{user}/{session}", "renewObjectSession", "Renew a lease")
        .returns::<ObjectSessionView>();
    api.add("PUT /v1/object-sessions/{user}/{session}/hold", "holdObjectSession", "Hold a lease")
        .query(
            "delete_actors",
            Text,
            "If the client dies, delete the actors of the functions whose names begin with this.",
        )
        .query("keep_actors", Text, "Except for the actors whose keys end with this.")
        .response(200, "A newline for each renewal, until the client leaves or two hours pass.")
        .raw(TEXT);
    api.add("DELETE /v1/object-sessions/{user}/{session}", "closeObjectSession", "End a session")
        .response(204, "The session's objects were released.");
    api.add("GET /v1/objects/{user}/{object}", "getObject", "Read an object")
        .query("offset", Number, "The first byte to read.")
        .query("length", Number, "The maximum number of bytes to read.")
        .response(200, "The bytes.")
        .raw(BYTES);
    api.add("DELETE /v1/objects/{user}/{object}", "releaseObject", "Release an object")
        .response(204, "The object no longer exists.");
    api.add("POST /v1/object-releases/{user}", "releaseObjects", "Release several objects")
        .json_body::<ObjectRelease>()
        .response(204, "The objects no longer exist.");
}
