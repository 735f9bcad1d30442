//! Checks the OpenAPI document against the handlers and the manual.

use std::collections::BTreeSet;

use faasm_testkit::processes::Processes;
use serde_json::Value;

use super::{CLUSTER, fan_of_three};

const MANUAL: &str = include_str!("../../../docs/reference/http-api.md");

fn document(cluster: &Processes) -> Value {
    cluster.request(1, "GET /v1/openapi.json", b"").json()
}

/// All operations by their request, as in `GET /v1/calls`.
fn operations(document: &Value) -> Vec<(String, &Value)> {
    let mut all = Vec::new();
    for (path, item) in entries(&document["paths"]) {
        for (method, operation) in entries(item).filter(|(name, _)| *name != "parameters") {
            all.push((format!("{} {path}", method.to_uppercase()), operation));
        }
    }
    assert!(all.len() >= 60, "only {} operations", all.len());
    all
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn parameters<'a>(operation: &'a Value, place: &str) -> BTreeSet<&'a str> {
    let all = operation["parameters"].as_array().into_iter().flatten();
    all.filter(|one| one["in"] == place).filter_map(|one| one["name"].as_str()).collect()
}

#[test]
fn every_route_is_described_and_every_reference_resolves() {
    let document = document(&Processes::up(1));
    let mut ids = BTreeSet::new();
    for (request, operation) in operations(&document) {
        let id = operation["operationId"].as_str();
        assert!(id.is_some(), "describe {request} in src/gateway/openapi");
        assert!(ids.insert(id), "{id:?} is given twice");
        let mut statuses = entries(&operation["responses"]);
        assert!(statuses.any(|(status, _)| status.starts_with('2')), "{request}");
    }
    for rest in document.to_string().split("\"$ref\":\"#").skip(1) {
        let pointer = rest.split('"').next().unwrap();
        assert!(document.pointer(pointer).is_some(), "{pointer}");
    }
}

/// A handler names its parameters when it rejects an unknown one.
#[test]
fn the_described_parameters_match_the_handlers() {
    let document = document(&CLUSTER);
    let call = fan_of_three();
    for (request, operation) in operations(&document) {
        let id = if request.contains("/nodes/") { "n99" } else { &call };
        let line = request.replace("{id}", id).replace("{part}", "0.0").replace(['{', '}'], "");
        let mut described = parameters(operation, "query");
        // These two share the query type of another request, and use only part of it.
        let (required, is_part) = match operation["operationId"].as_str() {
            Some("putSchedule") => ("cron=x&function=f&zone=UTC&", true),
            other => ("", other == Some("putJobFile")),
        };
        described.retain(|name| !required.contains(&format!("{name}=")));
        let response = CLUSTER.request(1, &format!("{line}?{required}unknown"), b"").text();
        let named =
            response.split_once("`unknown`; allowed parameters: ").map_or("none", |(_, rest)| rest);
        let named = named.split('"').next().unwrap().split(", ");
        let taken: BTreeSet<_> = named.filter(|name| *name != "none").collect();
        let agree = if is_part { described.is_subset(&taken) } else { described == taken };
        assert!(agree, "{request} takes {taken:?}, described are {described:?}");
    }
}

#[test]
fn the_headers_of_responses_are_described() {
    CLUSTER.must_upload(1, "sleep", "pin=n2");
    let document = document(&CLUSTER);
    let everywhere = ["content-type", "content-length", "date", "x-content-type-options"];
    for (method, path) in [
        ("post", "/v1/functions/{user}/{name}/invoke"),
        ("put", "/v1/state/{user}/{key}"),
        ("get", "/v1/state/{user}/{key}"),
        ("put", "/v1/files/{user}/{path}"),
        ("get", "/v1/files/{user}/{path}"),
    ] {
        let filled = path.replace("{user}/{name}", "alice/sleep").replace(['{', '}'], "x");
        let body = if method == "get" { "" } else { "1" };
        let response =
            CLUSTER.request(1, &format!("{} {filled}", method.to_uppercase()), body.as_bytes());
        let described = &document["paths"][path][method]["responses"][response.status.to_string()];
        assert!(described.is_object(), "{method} {path}: {}", response.text());
        for header in response.headers.keys().filter(|name| !everywhere.contains(&name.as_str())) {
            let is_described =
                entries(&described["headers"]).any(|(name, _)| header == name.as_str());
            assert!(is_described, "{method} {path} sends {header}");
        }
    }
}

#[test]
fn the_manual_has_all_parameters_and_headers() {
    let document = document(&Processes::up(1));
    let mut missing = BTreeSet::new();
    for (request, operation) in operations(&document) {
        let names_it =
            |text: &&str| ["`", "?"].iter().any(|end| text.contains(&format!("`{request}{end}")));
        let section: String = MANUAL.split("\n## ").filter(names_it).collect();
        for name in parameters(operation, "query") {
            let written = ["?_=", "?_`", "&_`", "`_=", "`_`"].map(|form| form.replace('_', name));
            if !written.iter().any(|form| section.contains(form)) {
                missing.insert(format!("{request}?{name}"));
            }
        }
        let responses =
            entries(&operation["responses"]).chain(entries(&document["components"]["responses"]));
        let sent = responses.flat_map(|(_, response)| entries(&response["headers"]));
        let headers = sent.map(|(name, _)| name.as_str()).chain(parameters(operation, "header"));
        missing
            .extend(headers.map(|name| format!("`{name}`")).filter(|name| !MANUAL.contains(name)));
    }
    assert!(missing.is_empty(), "not in docs/reference/http-api.md: {missing:#?}");
}
