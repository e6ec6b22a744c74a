//! Reads JSON objects as Consul does: names ignore case and underscores, `null` is absent, and unknown fields are ignored.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::duration;
use crate::problem::{Problem, Result, invalid};

pub fn undecodable(why: impl Display) -> Problem {
    invalid(format_args!("Request decode failed: {why}"))
}

/// Like Go's decoder, this replaces what is not UTF-8, and ignores what follows the value.
pub fn parse(body: &[u8]) -> Result<Value> {
    let text = String::from_utf8_lossy(body);
    let mut values = serde_json::Deserializer::from_str(text.trim_start_matches('\u{feff}')).into_iter();
    values.next().ok_or_else(|| undecodable("EOF"))?.map_err(undecodable)
}

pub fn is_same_name(written: &str, name: &str) -> bool {
    let letters = written.bytes().filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase());
    letters.eq(name.bytes().map(|byte| byte.to_ascii_lowercase()))
}

/// An object, or `null`.
#[derive(Clone, Copy)]
pub struct Fields<'a>(&'a Value);

impl<'a> Fields<'a> {
    pub fn of(value: &'a Value) -> Result<Self> {
        if value.is_object() || value.is_null() {
            Ok(Self(value))
        } else {
            Err(undecodable("expected an object"))
        }
    }

    pub fn whole(self) -> &'a Value {
        self.0
    }

    pub fn names(self) -> impl Iterator<Item = &'a str> {
        self.0.as_object().into_iter().flat_map(|object| object.keys().map(String::as_str))
    }

    pub fn value(self, name: &str) -> Option<&'a Value> {
        let mut fields = self.0.as_object()?.iter();
        fields
            .find(|(written, value)| is_same_name(written, name) && !value.is_null())
            .map(|(_, value)| value)
    }

    /// Whether a field has more than the zero value of its type, which many clients send for what they do not use.
    pub fn has(self, name: &str) -> bool {
        self.value(name).is_some_and(is_set)
    }

    /// An absent field has the default value.
    pub fn get<T: DeserializeOwned + Default>(self, name: &str) -> Result<T> {
        let value = self.value(name).map(T::deserialize).transpose();
        Ok(value.map_err(|error| undecodable(format_args!("{name}: {error}")))?.unwrap_or_default())
    }

    /// The first of these texts that is not empty.
    pub fn first(self, names: &[&str]) -> Result<String> {
        names.iter().find(|name| self.has(name)).map_or(Ok(String::new()), |name| self.get(name))
    }

    /// A map of texts. Configuration files also have numbers and truth values there.
    pub fn texts(self, name: &str) -> Result<BTreeMap<String, String>> {
        let text = |(key, value)| match value {
            Value::String(text) => Ok((key, text)),
            Value::Null => Ok((key, String::new())),
            Value::Number(_) | Value::Bool(_) => Ok((key, value.to_string())),
            _ => Err(undecodable(format_args!("{name}: the value of {key:?} is not a string"))),
        };
        self.get::<BTreeMap<String, Value>>(name)?.into_iter().map(text).collect()
    }

    /// A text such as `10s`, or a number of nanoseconds. Zero is absent.
    pub fn duration(self, name: &str) -> Result<Option<Duration>> {
        let Some(value) = self.value(name).filter(|value| is_set(value)) else { return Ok(None) };
        let parsed = value.as_str().map_or_else(|| value.as_u64().map(Duration::from_nanos), duration::parse);
        let parsed = parsed.ok_or_else(|| {
            undecodable(format_args!("{name}: {value} is an invalid duration; write one such as \"10s\""))
        })?;
        Ok(Some(parsed).filter(|it| !it.is_zero()))
    }

    pub fn object(self, name: &str) -> Result<Fields<'a>> {
        Fields::of(self.value(name).unwrap_or(&Value::Null))
            .map_err(|_| undecodable(format_args!("{name}: expected an object")))
    }

    /// The objects that are not empty in these fields, each of which has one or a list.
    pub fn objects(self, names: [&str; 2]) -> Result<Vec<Fields<'a>>> {
        let values = names.into_iter().filter_map(|name| self.value(name));
        let items =
            values.flat_map(|value| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice));
        items.filter(|item| is_set(item)).map(Fields::of).collect()
    }
}

fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(truth) => *truth,
        Value::Number(number) => number.as_u64() != Some(0),
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => fields.values().any(is_set),
    }
}
