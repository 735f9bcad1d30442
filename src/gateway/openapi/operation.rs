//! A builder for OpenAPI operation objects.

use std::collections::BTreeMap;

use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Value, json};

pub const BYTES: &str = "application/octet-stream";
pub const TEXT: &str = "text/plain";
/// For a response whose media type depends on the request.
pub const ANY: &str = "*/*";
const JSON: &str = "application/json";

/// The type of a query parameter.
#[derive(Clone, Copy)]
pub enum ParameterKind {
    Text,
    /// Text, and the parameter may be repeated.
    RepeatedText,
    Number,
    Decimal,
    /// True if present, unless its value is `false`.
    Switch,
    Size,
    Time,
    OneOf(&'static [&'static str]),
}

impl ParameterKind {
    fn schema(self) -> Value {
        match self {
            Self::Text => json!({ "type": "string" }),
            Self::RepeatedText => json!({ "type": "array", "items": { "type": "string" } }),
            Self::Number => json!({ "type": "integer", "minimum": 0 }),
            Self::Decimal => json!({ "type": "number", "minimum": 0 }),
            Self::Switch => json!({ "type": "boolean" }),
            Self::Size => json!({ "type": "string", "examples": ["64MiB"] }),
            Self::Time => json!({ "type": "string", "examples": ["10s"] }),
            Self::OneOf(words) => json!({ "type": "string", "enum": words }),
        }
    }
}

/// Operations, keyed by method and path (`GET /v1/calls`), and the schemas that they refer to.
pub struct OperationSet {
    pub schemas: SchemaGenerator,
    /// The tag of the operations that are added next.
    pub tag: &'static str,
    operations: BTreeMap<String, Value>,
}

impl OperationSet {
    pub fn new(schemas: SchemaGenerator) -> Self {
        Self { schemas, tag: "", operations: BTreeMap::new() }
    }

    /// Begins an operation. Generated clients name their methods after `id`.
    pub fn add(&mut self, request: &str, id: &str, summary: &str) -> OperationBuilder<'_> {
        let new =
            json!({ "operationId": id, "summary": summary, "tags": [self.tag], "parameters": [] });
        let operation = self.operations.entry(request.to_owned()).or_insert(new);
        OperationBuilder { operation, schemas: &mut self.schemas, status: String::new() }
    }

    /// Removes and returns an operation, or null if there is none.
    pub fn take(&mut self, request: &str) -> Value {
        self.operations.remove(request).unwrap_or_default()
    }
}

pub struct OperationBuilder<'a> {
    operation: &'a mut Value,
    schemas: &'a mut SchemaGenerator,
    /// The status of the most recently added response.
    status: String,
}

impl OperationBuilder<'_> {
    /// Applies a description that several operations share.
    pub fn with(&mut self, shared: fn(&mut OperationBuilder<'_>)) -> &mut Self {
        shared(self);
        self
    }

    pub fn query(&mut self, name: &str, kind: ParameterKind, description: &str) -> &mut Self {
        self.parameter(name, description, json!({ "in": "query", "schema": kind.schema() }))
    }

    /// Adds a required query parameter.
    pub fn required(&mut self, name: &str, description: &str) -> &mut Self {
        let schema = ParameterKind::Text.schema();
        self.parameter(
            name,
            description,
            json!({ "in": "query", "required": true, "schema": schema }),
        )
    }

    /// Adds a request header.
    pub fn header(&mut self, name: &str, description: &str) -> &mut Self {
        let schema = ParameterKind::Text.schema();
        self.parameter(name, description, json!({ "in": "header", "schema": schema }))
    }

    /// Adds a request header that holds JSON.
    pub fn json_header<T: JsonSchema>(&mut self, name: &str, description: &str) -> &mut Self {
        let content = self.schemas.subschema_for::<T>();
        let schema =
            json!({ "type": "string", "contentMediaType": JSON, "contentSchema": content });
        self.parameter(name, description, json!({ "in": "header", "schema": schema }))
    }

    /// Sets a binary request body.
    pub fn body(&mut self, description: &str) -> &mut Self {
        let content = json!({ BYTES: { "schema": raw_schema(BYTES) } });
        self.operation["requestBody"] = json!({ "description": description, "content": content });
        self
    }

    pub fn json_body<T: JsonSchema>(&mut self) -> &mut Self {
        let content = json!({ JSON: { "schema": self.schemas.subschema_for::<T>() } });
        self.operation["requestBody"] = json!({ "required": true, "content": content });
        self
    }

    /// Adds a 200 response with a JSON body.
    pub fn returns<T: JsonSchema>(&mut self) -> &mut Self {
        self.response(200, "Success.").json::<T>()
    }

    /// Begins a response; the methods below add to it.
    pub fn response(&mut self, status: u16, description: &str) -> &mut Self {
        self.status = status.to_string();
        self.last_response()["description"] = json!(description);
        self
    }

    /// Adds a JSON schema to the alternatives for the current response.
    pub fn json<T: JsonSchema>(&mut self) -> &mut Self {
        let new = self.schemas.subschema_for::<T>().to_value();
        let schema = &mut self.last_response()["content"][JSON]["schema"];
        match schema.get_mut("anyOf").and_then(Value::as_array_mut) {
            Some(others) => others.push(new),
            None => {
                *schema = if schema.is_null() { new } else { json!({ "anyOf": [schema, new] }) }
            }
        }
        self
    }

    /// Adds a media type to the current response.
    pub fn raw(&mut self, media: &str) -> &mut Self {
        self.last_response()["content"][media]["schema"] = raw_schema(media);
        // Generators drop a response if they know none of its media types, and all know this one.
        if !media.starts_with("text/") {
            self.last_response()["content"][BYTES]["schema"] = raw_schema(BYTES);
        }
        self
    }

    /// Adds a header to the current response.
    pub fn response_header(&mut self, name: &str, description: &str) -> &mut Self {
        let header = json!({ "description": description, "schema": ParameterKind::Text.schema() });
        self.last_response()["headers"][name] = header;
        self
    }

    fn last_response(&mut self) -> &mut Value {
        &mut self.operation["responses"][&self.status]
    }

    fn parameter(&mut self, name: &str, description: &str, mut parameter: Value) -> &mut Self {
        parameter["name"] = json!(name);
        parameter["description"] = json!(description);
        if let Some(parameters) = self.operation["parameters"].as_array_mut() {
            parameters.push(parameter);
        }
        self
    }
}

fn raw_schema(media: &str) -> Value {
    match media.starts_with("text/") {
        true => json!({ "type": "string" }),
        false => json!({ "type": "string", "format": "binary" }),
    }
}
