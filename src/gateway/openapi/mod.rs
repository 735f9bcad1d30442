//! The description of the API in OpenAPI 3.1.
//!
//! Paths, methods and access come from the table of routes, schemas from the types of
//! [`api`](crate::api). The files here add what each route reads and answers. Tests compare that
//! with what the handlers accept, and with docs/http.md.

mod calls;
mod cluster;
mod data;
mod functions;
mod operation;

use schemars::generate::SchemaSettings;
use serde_json::{Value, json};

use self::operation::OperationSet;
use super::access::RouteAccess;
use crate::api::calls::{CALL_HEADER, ErrorBody};

const ABOUT: &str = "Runs WebAssembly functions on a cluster of equal nodes. Every node answers \
                     every request. Where there is GET, there is HEAD.";

/// Describes routes, each given as its method, path and access.
pub fn document(routes: impl Iterator<Item = (&'static str, &'static str, RouteAccess)>) -> Value {
    let mut settings = SchemaSettings::draft2020_12();
    settings.definitions_path = "/components/schemas".into();
    let mut api = OperationSet::new(settings.into_generator());
    functions::describe(&mut api);
    calls::describe(&mut api);
    data::describe(&mut api);
    cluster::describe(&mut api);

    let mut paths = json!({});
    for (method, route, access) in routes {
        let path = route.replace("{*", "{");
        let mut operation = api.take(&format!("{method} {path}"));
        operation["responses"]["default"] = json!({ "$ref": "#/components/responses/Error" });
        match access {
            RouteAccess::Open => operation["security"] = json!([]),
            RouteAccess::User => {}
            RouteAccess::Admin => operation["description"] = json!("For admins only."),
        }
        paths[&path]["parameters"] = route.split('/').filter_map(path_parameter).collect();
        paths[&path][method.to_lowercase()] = operation;
    }
    let error = error_response(&mut api);
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "faasm",
            "version": env!("CARGO_PKG_VERSION"),
            "description": ABOUT,
            "license": { "name": env!("CARGO_PKG_LICENSE"), "identifier": env!("CARGO_PKG_LICENSE") },
        },
        "servers": [{ "url": "/" }],
        "security": [{ "token": [] }],
        "paths": paths,
        "components": {
            "schemas": api.schemas.take_definitions(true),
            "responses": { "Error": error },
            "securitySchemes": { "token": {
                "type": "http",
                "scheme": "bearer",
                "description": "A user's token. Not needed on loopback until a user is added.",
            }},
        },
    })
}

fn path_parameter(segment: &str) -> Option<Value> {
    let name = segment.strip_prefix('{')?.strip_suffix('}')?.trim_start_matches('*');
    let about = match name {
        "user" => "A user's name: the caller's own, or any for an admin.",
        "id" => "The id: 32 hexadecimal digits of a call, or as `n3` of a node.",
        "key" => "The value's key. Slashes in it may be percent-encoded or not.",
        "path" => "The file's path. Slashes in it may be percent-encoded or not.",
        "part" => "The number of the file and that of the part, as in `3.0`.",
        "token" => "The token's id.",
        _ => "The name.",
    };
    let schema = json!({ "type": "string" });
    Some(
        json!({ "name": name, "in": "path", "required": true, "description": about, "schema": schema }),
    )
}

fn error_response(api: &mut OperationSet) -> Value {
    let header = |about: &str| json!({ "description": about, "schema": { "type": "string" } });
    json!({
        "description": "An error: `code` says which, `detail` what to do.",
        "content": { "application/json": { "schema": api.schemas.subschema_for::<ErrorBody>() } },
        "headers": {
            "Retry-After": header("With 429 and 503: seconds after which to try again."),
            "Allow": header("With 405: the methods of the path."),
            "WWW-Authenticate": header("With 401: asks for a token."),
            CALL_HEADER: header("The call that failed, if one was made."),
        },
    })
}
