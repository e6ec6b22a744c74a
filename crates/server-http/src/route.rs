//! A route of the API. The types of its handler decide both how a request is parsed and what the OpenAPI document
//! says, so the two cannot differ.

use std::borrow::Cow;
use std::time::Duration;

use bramah_machine::MAX_CONTENTS_BYTES;
use bramah_wire::limits::DEFAULT_DEADLINE;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::header::{CONTENT_SECURITY_POLICY, ETAG};
use http::{HeaderName, Method, StatusCode};
use percent_encoding::percent_decode_str;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::call::Call;
use crate::headers::{Header, SESSION};
use crate::problem::{Problem, Result};
use crate::response::{BYTES, JSON, Response, json_line, respond, with_header};

type Handler = Box<dyn Fn(Call, Bytes) -> Result<BoxFuture<'static, Result<Response>>> + Send + Sync>;

pub(crate) struct Route {
    pub(crate) method: Method,
    /// Placeholders come last. `{path}` stands for any number of components, and each other one for one.
    pub(crate) template: &'static str,
    /// The part of the template before the placeholders.
    prefix: &'static str,
    pub(crate) name: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) headers: Vec<Header>,
    /// It requires `Bramah-Session`. All other headers are optional.
    pub(crate) needs_session: bool,
    /// It also answers callers whose token is no longer valid, if it answers anonymous ones.
    pub(crate) is_public: bool,
    /// A session or a lock depends on it, so it is paced apart from the other routes.
    pub(crate) is_urgent: bool,
    /// Unless the request names another.
    pub(crate) timeout: Duration,
    pub(crate) max_body_bytes: usize,
    pub(crate) handler: Handler,
    pub(crate) query_schema: fn(&mut SchemaGenerator) -> Schema,
    pub(crate) describe_input: fn(&mut SchemaGenerator) -> Option<Value>,
    pub(crate) describe_output: fn(&mut SchemaGenerator) -> Value,
}

impl Route {
    /// `request` is a method, a space and a template.
    pub(crate) fn new<Q, I, O, F>(request: &'static str, handler: fn(Call, Q, I) -> F) -> Route
    where
        Q: DeserializeOwned + JsonSchema + 'static,
        I: Input + 'static,
        O: Output,
        F: Future<Output = Result<O>> + Send + 'static,
    {
        let (method, template) = request.split_once(' ').expect("a method and a template");
        Route {
            method: method.parse().expect("a method"),
            template,
            prefix: template.split_once("/{").map_or(template, |(prefix, _)| prefix),
            name: "",
            summary: "",
            headers: Vec::new(),
            needs_session: false,
            is_public: false,
            is_urgent: false,
            timeout: DEFAULT_DEADLINE,
            max_body_bytes: I::MAX_BYTES,
            handler: Box::new(move |call, body| {
                let query = parse_query(call.head.uri.query().unwrap_or_default())?;
                Ok(handler(call, query, I::parse(body)?).map(|output| output.map(O::into_response)).boxed())
            }),
            query_schema: Q::json_schema,
            describe_input: I::describe,
            describe_output: O::describe,
        }
    }

    /// The name is the `operationId`. It is also a part of idempotency keys, so it must never change.
    pub(crate) fn named(self, name: &'static str, summary: &'static str) -> Route {
        Route { name, summary, ..self }
    }

    pub(crate) fn with(mut self, headers: &[Header]) -> Route {
        self.headers.extend(headers);
        self
    }

    pub(crate) fn in_session(self) -> Route {
        Route { needs_session: true, ..self.with(&[SESSION]) }
    }

    pub(crate) fn public(self) -> Route {
        Route { is_public: true, ..self }
    }

    pub(crate) fn urgent(self) -> Route {
        Route { is_urgent: true, ..self }
    }

    pub(crate) fn within(self, timeout: Duration) -> Route {
        Route { timeout, ..self }
    }

    pub(crate) fn placeholders(&self) -> impl Iterator<Item = &'static str> {
        self.template[self.prefix.len()..].split('/').skip(1).map(|part| part.trim_matches(['{', '}']))
    }

    /// If the route is for this path: what its placeholders stand for.
    pub(crate) fn matches<'a>(&self, path: &'a str) -> Option<&'a str> {
        let rest = path.strip_prefix(self.prefix).filter(|rest| rest.is_empty() || rest.starts_with('/'))?;
        // The path of a node is checked later. A slash at its end is a mistake, such as a variable that was empty.
        if self.template.ends_with("{path}") {
            return Some(rest);
        }
        (rest.matches('/').count() == self.placeholders().count()).then_some(rest)
    }
}

/// Decodes what [`Route::matches`] has returned.
pub(crate) fn decode_path(rest: &str) -> Result<String> {
    let path = percent_decoded(rest, "path")?;
    Ok(if path.is_empty() { "/".to_owned() } else { path })
}

fn percent_decoded(text: &str, what: &str) -> Result<String> {
    let is_escape = |after: &str| after.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !text.split('%').skip(1).all(is_escape) {
        return Err(Problem::invalid(format!(
            "the {what} has a `%` without two hexadecimal digits; write it as `%25`"
        )));
    }
    let decoded = percent_decode_str(text).decode_utf8();
    decoded
        .map(Into::into)
        .map_err(|_| Problem::invalid(format!("the {what} is not valid UTF-8; write `ü` as `%C3%BC`")))
}

pub(crate) fn parse_query<Q: DeserializeOwned>(query: &str) -> Result<Q> {
    // The parser would replace what it cannot decode.
    percent_decoded(query, "query")?;
    let mut query = Cow::Borrowed(query);
    loop {
        let pairs = serde_urlencoded::Deserializer::new(form_urlencoded::parse(query.as_bytes()));
        let error = match serde_path_to_error::deserialize(pairs) {
            Ok(parsed) => return Ok(parsed),
            Err(error) => error,
        };
        let plain = with_plain_switch(&query, &error.path().to_string())
            .filter(|_| error.to_string().contains("`true`"));
        query = plain.ok_or_else(|| Problem::invalid(format!("in the query: {error}")))?.into();
    }
}

/// The same query with `true` or `false` for another spelling, such as Python's `True`. `None` if there is none.
fn with_plain_switch(query: &str, name: &str) -> Option<String> {
    let mut pairs: Vec<_> = form_urlencoded::parse(query.as_bytes()).collect();
    let (_, value) =
        pairs.iter_mut().find(|(other, value)| other == name && value != "true" && value != "false")?;
    *value = match value.to_ascii_lowercase().as_str() {
        "true" | "1" | "yes" | "on" => "true".into(),
        "false" | "0" | "no" | "off" => "false".into(),
        _ => return None,
    };
    Some(form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish())
}

/// A query without parameters, or a response without fields.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Empty {}

/// The body of a request in JSON.
pub(crate) struct Json<T>(pub(crate) T);

/// An answer that is not JSON, unlike all that can be serialized.
pub(crate) struct Raw(pub(crate) Bytes);

/// An answer with an `ETag`. Generations begin again when a node is created again, so the tag also has a revision.
pub(crate) struct Tagged<T> {
    pub(crate) generation: u64,
    /// That of the last change of the node; `None` while the cell may have replicas that would refuse it.
    pub(crate) revision: Option<u64>,
    pub(crate) answer: T,
}

impl<T> Tagged<T> {
    pub(crate) fn of(call: &Call, generation: u64, revision: u64, answer: T) -> Self {
        Self { generation, revision: call.has_conditions().then_some(revision), answer }
    }
}

/// The body of a request. Its media type is not checked, because `curl -d` sends a wrong one.
pub(crate) trait Input: Sized {
    const MAX_BYTES: usize;
    fn parse(body: Bytes) -> Result<Self>;
    /// The request body object of OpenAPI.
    fn describe(schemas: &mut SchemaGenerator) -> Option<Value>;
}

/// The answer to a request that succeeded.
pub(crate) trait Output {
    fn into_response(self) -> Response;
    /// The response object of OpenAPI, without a description.
    fn describe(schemas: &mut SchemaGenerator) -> Value;
}

impl Input for () {
    const MAX_BYTES: usize = 0;

    fn parse(_: Bytes) -> Result<Self> {
        Ok(())
    }

    fn describe(_: &mut SchemaGenerator) -> Option<Value> {
        None
    }
}

impl Input for Bytes {
    const MAX_BYTES: usize = MAX_CONTENTS_BYTES;

    fn parse(body: Bytes) -> Result<Self> {
        Ok(body)
    }

    fn describe(schemas: &mut SchemaGenerator) -> Option<Value> {
        Some(Raw::describe(schemas))
    }
}

impl<T: DeserializeOwned + JsonSchema> Input for Json<T> {
    /// The largest transaction, if each byte is escaped.
    const MAX_BYTES: usize = 2 << 20;

    fn parse(body: Bytes) -> Result<Self> {
        let mut parser = serde_json::Deserializer::from_str(json_object(&body)?);
        let wrong = |error: &dyn std::error::Error| Problem::invalid(format!("in the JSON body: {error}"));
        let value = serde_path_to_error::deserialize(&mut parser).map_err(|error| wrong(&error))?;
        parser.end().map(|()| Json(value)).map_err(|error| wrong(&error))
    }

    fn describe(schemas: &mut SchemaGenerator) -> Option<Value> {
        Some(json!({ "required": true, "content": { JSON: { "schema": schemas.subschema_for::<T>() } } }))
    }
}

fn json_object(body: &[u8]) -> Result<&str> {
    let text = str::from_utf8(body).ok().filter(|text| !text.contains('\0'));
    let text = text.ok_or_else(|| {
        Problem::invalid("the body is not in UTF-8; save it as UTF-8, not as UTF-16 or ANSI")
    })?;
    // Editors on Windows begin a file with a byte order mark.
    let text = text.trim_start_matches('\u{feff}');
    match text.trim_start().starts_with('{') {
        true => Ok(text),
        false => Err(Problem::invalid("the body must be a JSON object; /openapi.json describes its fields")),
    }
}

impl<T: Serialize + JsonSchema> Output for T {
    fn into_response(self) -> Response {
        respond(StatusCode::OK, JSON, json_line(&self))
    }

    fn describe(schemas: &mut SchemaGenerator) -> Value {
        json!({ "content": { JSON: { "schema": schemas.subschema_for::<T>() } } })
    }
}

impl Output for Raw {
    /// Users wrote these bytes, so a browser must never run them.
    fn into_response(self) -> Response {
        with_header(respond(StatusCode::OK, BYTES, self.0), CONTENT_SECURITY_POLICY, "sandbox")
    }

    fn describe(_: &mut SchemaGenerator) -> Value {
        json!({ "content": { BYTES: { "schema": { "type": "string", "format": "binary" } } } })
    }
}

impl<T: Output> Output for Tagged<T> {
    fn into_response(self) -> Response {
        let Self { generation, revision, answer } = self;
        let revision = revision.map(|revision| format!("-{revision}")).unwrap_or_default();
        let response = with_header(answer.into_response(), ETAG, &format!("\"{generation}{revision}\""));
        with_header(response, HeaderName::from_static("bramah-generation"), &generation.to_string())
    }

    fn describe(schemas: &mut SchemaGenerator) -> Value {
        let mut response = T::describe(schemas);
        let header =
            |about| json!({ "description": about, "required": true, "schema": { "type": "string" } });
        response["headers"] =
            json!({ "ETag": header("For `If-Match`."), "Bramah-Generation": header("The generation.") });
        response
    }
}
