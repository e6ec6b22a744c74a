//! `/openapi.json`: describes the routes of the API in OpenAPI 3.1.

use std::sync::LazyLock;

use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Value, json};

use crate::api::ROUTES;
use crate::headers::{Header, SESSION, TIMEOUT};
use crate::problem::{self, ProblemDetails};
use crate::response::json_line;
use crate::route::Route;

pub(crate) static DOCUMENT: LazyLock<String> = LazyLock::new(|| json_line(&document()));

fn document() -> Value {
    let settings = SchemaSettings::draft2020_12()
        .with(|settings| settings.definitions_path = "/components/schemas".into());
    let mut schemas = settings.into_generator();
    let mut paths = json!({});
    for route in ROUTES.iter() {
        paths[route.template][route.method.as_str().to_ascii_lowercase()] = operation(route, &mut schemas);
    }
    let mut document = json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Bramah",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "Files, counters, locks and services of a cell. Every replica accepts every request.",
        },
        "security": [{}, { "token": [] }],
        "paths": paths,
        "components": {
            "schemas": schemas.take_definitions(true),
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
        },
    });
    simplify(&mut document);
    document
}

/// Generators take every integer without the format `int64` for 32 bits, and cannot tell constants in a `oneOf` apart.
fn simplify(value: &mut Value) {
    let is_integer = |kind: &Value| {
        kind == "integer" || kind.as_array().is_some_and(|all| all.contains(&"integer".into()))
    };
    let constants = value
        .get("oneOf")
        .and_then(Value::as_array)
        .and_then(|all| all.iter().map(|one| one.get("const").cloned()).collect::<Option<Vec<_>>>());
    match value {
        Value::Object(schema) if constants.is_some() => {
            schema.remove("oneOf");
            schema.extend([("type".to_owned(), "string".into()), ("enum".to_owned(), constants.into())]);
        }
        Value::Object(schema) if schema.get("type").is_some_and(is_integer) => {
            let is_narrow =
                matches!(schema.get("format").and_then(Value::as_str), Some("int32" | "uint16" | "uint8"));
            schema.insert("format".to_owned(), if is_narrow { "int32" } else { "int64" }.into());
        }
        Value::Object(fields) => fields.values_mut().for_each(simplify),
        Value::Array(items) => items.iter_mut().for_each(simplify),
        _ => {}
    }
}

fn operation(route: &Route, schemas: &mut SchemaGenerator) -> Value {
    let mut parameters: Vec<Value> = route.placeholders().map(in_path).collect();
    parameters.extend(in_query((route.query_schema)(schemas).as_value()));
    parameters.extend(route.headers.iter().chain([&TIMEOUT]).map(|header| in_header(route, header)));
    let mut success = (route.describe_output)(schemas);
    success["description"] = "The request succeeded.".into();
    let problem = json!({ problem::MEDIA_TYPE: { "schema": schemas.subschema_for::<ProblemDetails>() } });
    let mut operation = json!({
        "operationId": route.name,
        "summary": route.summary,
        "tags": [route.template.split('/').nth(2)],
        "parameters": parameters,
        "responses": { "200": success, "default": { "description": "The request failed.", "content": problem } },
    });
    if let Some(body) = (route.describe_input)(schemas) {
        operation["requestBody"] = body;
    }
    operation
}

fn in_path(name: &str) -> Value {
    let (description, schema) = match name {
        "path" => (
            "The node path without its leading slash. The other slashes may be escaped.",
            json!({ "type": "string" }),
        ),
        "id" => ("The session ID.", json!({ "type": "integer", "minimum": 0, "maximum": i64::MAX })),
        _ => ("A DNS label.", json!({ "type": "string", "pattern": "^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$" })),
    };
    json!({ "name": name, "in": "path", "required": true, "description": description, "schema": schema })
}

/// A parameter for each field of a struct.
fn in_query(query: &Value) -> impl Iterator<Item = Value> {
    query["properties"].as_object().into_iter().flatten().map(|(name, field)| {
        let required = query["required"].as_array().is_some_and(|names| names.iter().any(|one| one == name));
        let mut schema = field.as_object().cloned().unwrap_or_default();
        // An optional parameter is left out, and never null.
        if let Some(without_null) = field["type"].get(0) {
            schema["type"] = without_null.clone();
        }
        schema.retain(|_, value| !value.is_null());
        let description = schema.remove("description").unwrap_or_else(|| "".into());
        json!({ "name": name, "in": "query", "required": required, "description": description, "schema": schema })
    })
}

fn in_header(route: &Route, header: &Header) -> Value {
    let Header { name, about, pattern, .. } = header;
    let required = route.needs_session && *name == SESSION.name;
    let schema = json!({ "type": "string", "pattern": pattern });
    json!({ "name": name, "in": "header", "required": required, "description": about, "schema": schema })
}
