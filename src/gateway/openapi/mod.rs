//! The OpenAPI 3.1 description of the API.
//!
//! Paths, methods and access levels come from the route table, and schemas from the types in
//! [`api`](faasm_api). The submodules add each route's parameters and responses. Tests compare
//! them with what the handlers accept and with docs/reference/http-api.md.

mod actors;
mod audit;
mod calls;
mod cluster;
mod data;
mod functions;
mod inspection;
mod objects;
mod operation;
mod secrets;

use faasm_api::calls::{CALL_HEADER, ErrorBody};
use schemars::generate::SchemaSettings;
use serde_json::{Value, json};

use self::operation::OperationSet;
use crate::admission::access::RouteAccess;

const API_DESCRIPTION: &str = "Runs WebAssembly functions on a cluster of peer nodes. Any node can serve \
     any request. Every GET route also supports HEAD.";

/// Describes routes, each given as its method, path and access.
pub fn document(routes: impl Iterator<Item = (&'static str, &'static str, RouteAccess)>) -> Value {
    let mut settings = SchemaSettings::draft2020_12();
    settings.definitions_path = "/components/schemas".into();
    let mut api = OperationSet::new(settings.into_generator());
    functions::describe(&mut api);
    actors::describe(&mut api);
    secrets::describe(&mut api);
    calls::describe(&mut api);
    inspection::describe(&mut api);
    data::describe(&mut api);
    objects::describe(&mut api);
    cluster::describe(&mut api);
    audit::describe(&mut api);

    let mut paths = json!({});
    for (method, route, access) in routes {
        let path = route.replace("{*", "{");
        let mut operation = api.take(&format!("{method} {path}"));
        operation["responses"]["default"] = json!({ "$ref": "#/components/responses/Error" });
        match access {
            RouteAccess::Open => operation["security"] = json!([]),
            RouteAccess::User => {}
            RouteAccess::Admin => operation["description"] = json!("Requires the admin role."),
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
            "description": API_DESCRIPTION,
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
                "description": "An API token. Not required on loopback until a user is added.",
            }},
        },
    })
}

fn path_parameter(segment: &str) -> Option<Value> {
    let name = segment.strip_prefix('{')?.strip_suffix('}')?.trim_start_matches('*');
    let description = match name {
        "user" => "A user name. Only admins may name a user other than themselves.",
        "id" => "A call id (32 hexadecimal digits) or a node id (such as `n3`).",
        "key" => "The value's key. Percent-encoding of slashes is optional.",
        "path" => "The file's path. Percent-encoding of slashes is optional. The root is `%2F`.",
        "part" => "The file index and the part index, such as `3.0`.",
        "object" => "An object's reference (80 hexadecimal digits).",
        "session" => "32 random hexadecimal digits that the client chooses.",
        "token" => "The token's id.",
        _ => "The name.",
    };
    let schema = json!({ "type": "string" });
    Some(
        json!({ "name": name, "in": "path", "required": true, "description": description, "schema": schema }),
    )
}

fn error_response(api: &mut OperationSet) -> Value {
    let header =
        |description: &str| json!({ "description": description, "schema": { "type": "string" } });
    json!({
        "description": "An error. `code` identifies it, and `detail` explains it.",
        "content": { "application/json": { "schema": api.schemas.subschema_for::<ErrorBody>() } },
        "headers": {
            "Retry-After": header("With 429 and 503: the seconds to wait before retrying."),
            "Allow": header("With 405: the methods that the path supports."),
            "WWW-Authenticate": header("With 401: the bearer token challenge."),
            CALL_HEADER: header("The id of the call that failed, or whose outcome is unknown."),
        },
    })
}
