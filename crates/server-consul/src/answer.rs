//! The answer to a call, before it gets its headers.

use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use serde::ser::{Serialize, SerializeMap, Serializer};

pub(crate) const JSON: &str = "application/json";

#[derive(Clone, Default)]
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    pub(crate) media_type: Option<&'static str>,
    pub(crate) body: Bytes,
    pub(crate) index: Option<u64>,
    /// Some queries block on this in place of the index.
    pub(crate) hash: Option<String>,
    /// For how long the replica has not been current.
    pub(crate) staleness: Option<Duration>,
    /// Whether ACLs may have kept something out of a list.
    pub(crate) is_filtered: bool,
    /// The reason for a refusal whose body has no room for it.
    pub(crate) cause: Option<String>,
}

impl Answer {
    pub(crate) fn json(value: impl Serialize) -> Answer {
        let body = serde_json::to_vec(&value).expect("all keys are texts").into();
        Answer { media_type: Some(JSON), body, ..Answer::default() }
    }

    pub(crate) fn list(items: impl Iterator<Item: Serialize>) -> Answer {
        let mut body = serde_json::Serializer::new(Vec::with_capacity(256));
        body.collect_seq(items).expect("all keys are texts");
        Answer { media_type: Some(JSON), body: body.into_inner().into(), ..Answer::default() }
    }

    pub(crate) fn text(body: impl Into<Bytes>) -> Answer {
        Answer { media_type: Some("text/plain; charset=utf-8"), body: body.into(), ..Answer::default() }
    }

    pub(crate) fn with(self, status: StatusCode) -> Answer {
        Answer { status, ..self }
    }
}

/// A JSON object that, unlike one of `json!`, copies nothing. A field with `?` takes an `Option`, and is left out for `None`.
macro_rules! object {
    () => { () };
    ($name:literal ?: $value:expr $(, $($rest:tt)*)?) => {
        $crate::answer::Field($name, $value, $crate::answer::object!($($($rest)*)?))
    };
    ($name:literal : $value:expr $(, $($rest:tt)*)?) => { $crate::answer::object!($name?: Some($value) $(, $($rest)*)?) };
}
pub(crate) use object;

/// The first field of an [`object`], and the others.
pub(crate) struct Field<V, R>(pub(crate) &'static str, pub(crate) Option<V>, pub(crate) R);

trait Entries {
    fn add_to<M: SerializeMap>(&self, _: &mut M) -> Result<(), M::Error> {
        Ok(())
    }
}

impl Entries for () {}

impl<V: Serialize, R: Entries> Entries for Field<V, R> {
    fn add_to<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        if let Some(value) = &self.1 {
            map.serialize_entry(self.0, value)?;
        }
        self.2.add_to(map)
    }
}

impl<V: Serialize, R: Entries> Serialize for Field<V, R> {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        let mut map = output.serialize_map(None)?;
        self.add_to(&mut map)?;
        map.end()
    }
}
