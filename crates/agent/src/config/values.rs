//! The settings of all files together, by names such as `ports.http`. Each gets one verdict when it is taken.

use std::collections::BTreeMap;

use serde_json::Value;

use super::report::{Remark, Verdict};

pub(super) type Read<T> = Result<T, String>;

#[derive(Default)]
pub(super) struct Values {
    untaken: BTreeMap<String, Value>,
    /// Those that one part of the agent has obeyed, and that another may obey too.
    shared: BTreeMap<String, Value>,
    pub(super) report: Vec<Remark>,
}

/// Whether a name is this one, or one within it.
pub(super) fn is_within(name: &str, outer: &str) -> bool {
    name.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

impl Values {
    /// As in Consul, a later file replaces a value, and adds to a list.
    pub(super) fn add(&mut self, name: String, value: &Value) {
        match value {
            Value::Null => {}
            Value::Object(_) if name == "watches" => self.add(name, &Value::Array(vec![value.clone()])),
            Value::Object(fields) => {
                fields.iter().for_each(|(inner, value)| self.add(format!("{name}.{inner}"), value))
            }
            Value::Array(items) if name != "watches" && items.iter().all(Value::is_object) => {
                items.iter().for_each(|block| self.add(name.clone(), block));
            }
            _ => match (self.untaken.entry(name).or_default(), value) {
                (Value::Array(earlier), Value::Array(items)) => earlier.extend_from_slice(items),
                (place, _) => *place = value.clone(),
            },
        }
    }

    /// Takes a setting, or all within it, without a verdict. An empty text is not set.
    pub(super) fn take_all(&mut self, outer: &str) -> Vec<(String, Value)> {
        self.untaken
            .extract_if(.., |name, _| is_within(name, outer))
            .filter(|(_, value)| value != "")
            .collect()
    }

    pub(super) fn take_rest(&mut self) -> BTreeMap<String, Value> {
        std::mem::take(&mut self.untaken)
    }

    /// Gives a setting, or all within it, a verdict other than obeying it.
    pub(super) fn dismiss(&mut self, outer: &str, verdict: Verdict, why: &str) {
        let names = self.take_all(outer).into_iter().map(|(name, _)| name);
        self.report.extend(names.map(|name| verdict.on(name, why)));
    }

    /// Obeys the first of some settings that is set, unless `read` refuses it. `show` gives the detail for the report.
    pub(super) fn obey<T>(
        &mut self,
        names: &[&str],
        read: impl Fn(&Value) -> Read<T>,
        show: impl Fn(&T) -> String,
    ) -> Option<T> {
        let mut set = Vec::from_iter(names.iter().flat_map(|name| self.take_all(name))).into_iter();
        let (name, value) = set.next()?;
        self.report.extend(set.map(|(other, _)| Verdict::Unneeded.on(other, format!("{name} counts"))));
        let result = read(&value);
        self.report.push(match &result {
            Ok(value) => Verdict::Obeyed.on(name, show(value)),
            Err(why) => Verdict::Refused.on(name, why),
        });
        result.ok()
    }

    pub(super) fn text(&mut self, names: &[&str]) -> Option<String> {
        self.obey(names, text, |text| text.escape_debug().to_string())
    }

    /// The first of some settings that is set. Unlike with [`Values::text`], a later call may ask for it again.
    pub(super) fn shared_text(&mut self, names: &[&str]) -> Option<String> {
        let name = *names.iter().find(|name| {
            self.shared.contains_key(**name) || self.untaken.get(**name).is_some_and(|value| value != "")
        })?;
        if let Some(taken) = self.text(&[name]) {
            self.shared.insert(name.to_owned(), taken.into());
        }
        text(self.shared.get(name)?).ok()
    }

    /// Replaces the verdict that a setting has.
    pub(super) fn revise(&mut self, remark: Remark) {
        self.report.retain(|earlier| earlier.setting != remark.setting);
        self.report.push(remark);
    }

    pub(super) fn secret(&mut self, names: &[&str]) -> Option<String> {
        self.obey(names, text, |_| "in a closed cell, it must be a token of Bramah".to_owned())
    }

    pub(super) fn switch(&mut self, names: &[&str]) -> bool {
        self.obey(names, switch, bool::to_string).unwrap_or(false)
    }
}

/// Consul also takes numbers and truth values in quotes, and the reverse.
pub(super) fn text(value: &Value) -> Read<String> {
    match value {
        Value::String(text) => Ok(text.trim().to_owned()),
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        _ => Err("expected a text".to_owned()),
    }
}

pub(super) fn texts(value: &Value) -> Read<Vec<String>> {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter().map(text).collect()
}

pub(super) fn switch(value: &Value) -> Read<bool> {
    match text(value)?.to_lowercase().as_str() {
        "true" | "1" => Ok(true),
        "false" | "0" => Ok(false),
        _ => Err("expected true or false".to_owned()),
    }
}
