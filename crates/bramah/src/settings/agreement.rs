//! The values of the settings that all replicas must share, in a form that does not depend on their spelling.

use std::collections::{BTreeMap, BTreeSet};

use bramah_server::internal::NOT_SET;

use super::source::Values;
use super::table::{Agreement, Kind, SETTINGS, Setting};
use crate::input;

pub(super) fn shared(values: &Values) -> BTreeMap<String, String> {
    let compared = |setting: &Setting| {
        let text = match (setting.agreement, values.get(setting.key).map(|given| given.value)) {
            (Agreement::Own, _) => return None,
            // The replica replaces this by the fingerprints of the keys that it has.
            (Agreement::Keys, _) | (_, None) => NOT_SET.to_owned(),
            (Agreement::Presence, Some(_)) => "set".to_owned(),
            (Agreement::Bucket, Some(place)) if place.contains("://") => {
                place.trim_end_matches('/').to_owned()
            }
            (Agreement::Bucket, Some(_)) => "a folder".to_owned(),
            (Agreement::Value, Some(text)) => canonical(setting.kind, &text).ok()?,
        };
        Some((setting.key.to_owned(), text))
    };
    SETTINGS.iter().filter_map(compared).collect()
}

fn canonical(kind: Kind, text: &str) -> Result<String, String> {
    Ok(match kind {
        Kind::Number => input::number(text)?.to_string(),
        Kind::Duration => format!("{:?}", input::duration(text)?),
        Kind::Bytes => format!("{} bytes", input::bytes(text)?),
        Kind::Switch => input::switch(text)?.to_string(),
        Kind::List => Vec::from_iter(BTreeSet::from_iter(input::items(text))).join(","),
        _ => text.to_lowercase(),
    })
}
