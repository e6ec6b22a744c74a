//! The answer to a call, before it gets its headers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderName, HeaderValue, Response, StatusCode};
use serde::ser::{Serialize, SerializeMap, Serializer};

use crate::problem::Result;
use crate::request::{INDEX, KNOWN_LEADER, MAX_BODY_BYTES};

pub const JSON: &str = "application/json";

#[derive(Clone, Default)]
pub struct Answer {
    pub status: StatusCode,
    pub media_type: Option<&'static str>,
    pub body: Bytes,
    /// It takes the place of `body`.
    pub long_body: Option<LongBody>,
    pub index: Option<u64>,
    /// Some queries block on this in place of the index.
    pub hash: Option<String>,
    /// For how long the replica has not been current.
    pub staleness: Option<Duration>,
    /// Whether ACLs may have kept something out of a list.
    pub is_filtered: bool,
    /// The reason for a refusal whose body has no room for it.
    pub cause: Option<String>,
}

/// A body that is too long to keep, and is written again while it is sent.
#[derive(Clone)]
pub struct LongBody {
    pub length: usize,
    pub digest: u64,
    /// Begins to write it. A piece may be empty.
    pub pieces: Arc<dyn Fn() -> Pieces + Send + Sync>,
}

pub type Pieces = Box<dyn Iterator<Item = Result<Bytes>> + Send>;

impl Answer {
    pub fn json(value: impl Serialize) -> Answer {
        let body = serde_json::to_vec(&value).expect("all keys are texts").into();
        Answer { media_type: Some(JSON), body, ..Answer::default() }
    }

    pub fn list(items: impl Iterator<Item: Serialize>) -> Answer {
        let mut body = serde_json::Serializer::new(Vec::with_capacity(256));
        body.collect_seq(items).expect("all keys are texts");
        Answer { media_type: Some(JSON), body: body.into_inner().into(), ..Answer::default() }
    }

    pub fn text(body: impl Into<Bytes>) -> Answer {
        Answer { media_type: Some("text/plain; charset=utf-8"), body: body.into(), ..Answer::default() }
    }

    pub fn with(self, status: StatusCode) -> Answer {
        Answer { status, ..self }
    }

    /// For the parameter `pretty`. It indents only as much as a person would read.
    pub fn indented(self) -> Answer {
        let body =
            Some(&self.body).filter(|body| self.media_type == Some(JSON) && body.len() <= MAX_BODY_BYTES);
        match body.and_then(|body| serde_json::from_slice::<serde_json::Value>(body).ok()) {
            Some(value) => Answer { body: format!("{value:#}\n").into(), ..self },
            None => self,
        }
    }

    /// The response, without any long body.
    pub fn response(self) -> Response<Bytes> {
        let Answer { status, media_type, body, long_body: _, index, hash, staleness, is_filtered, cause } =
            self;
        let mut response = Response::new(body);
        *response.status_mut() = status;
        let headers = response.headers_mut();
        let text = HeaderValue::from_static;
        headers.extend(media_type.map(|media_type| (CONTENT_TYPE, text(media_type))));
        if media_type.is_some_and(|media_type| media_type != JSON) {
            headers.extend([
                (X_CONTENT_TYPE_OPTIONS, text("nosniff")),
                (CONTENT_SECURITY_POLICY, text("sandbox")),
            ]);
        }
        if let Some(index) = index {
            let last_contact_ms = staleness.unwrap_or_default().as_millis() as u64;
            headers.insert(const { HeaderName::from_static(INDEX) }, index.into());
            headers.insert(
                const { HeaderName::from_static(KNOWN_LEADER) },
                text(if staleness.is_none() { "true" } else { "false" }),
            );
            headers.insert(const { HeaderName::from_static("x-consul-lastcontact") }, last_contact_ms.into());
        }
        if is_filtered {
            headers.insert("x-consul-results-filtered-by-acls", text("true"));
        }
        if let Some(Ok(cause)) = cause.map(HeaderValue::try_from) {
            headers.insert("bramah-cause", cause);
        }
        if let Some(Ok(hash)) = hash.map(HeaderValue::try_from) {
            headers.insert("x-consul-contenthash", hash);
        }
        response
    }
}

/// A JSON object that, unlike one of `json!`, copies nothing. A field with `?` takes an `Option`, and is left out for `None`.
#[macro_export]
macro_rules! object {
    () => { () };
    ($name:literal ?: $value:expr $(, $($rest:tt)*)?) => {
        $crate::answer::Field($name, $value, $crate::answer::object!($($($rest)*)?))
    };
    ($name:literal : $value:expr $(, $($rest:tt)*)?) => { $crate::answer::object!($name?: Some($value) $(, $($rest)*)?) };
}
pub use object;

/// The first field of an [`object`], and the others.
pub struct Field<V, R>(pub &'static str, pub Option<V>, pub R);

trait Entries {
    fn add_to<M: SerializeMap>(&self, _: &mut M) -> std::result::Result<(), M::Error> {
        Ok(())
    }
}

impl Entries for () {}

impl<V: Serialize, R: Entries> Entries for Field<V, R> {
    fn add_to<M: SerializeMap>(&self, map: &mut M) -> std::result::Result<(), M::Error> {
        if let Some(value) = &self.1 {
            map.serialize_entry(self.0, value)?;
        }
        self.2.add_to(map)
    }
}

impl<V: Serialize, R: Entries> Serialize for Field<V, R> {
    fn serialize<S: Serializer>(&self, output: S) -> std::result::Result<S::Ok, S::Error> {
        let mut map = output.serialize_map(None)?;
        self.add_to(&mut map)?;
        map.end()
    }
}
