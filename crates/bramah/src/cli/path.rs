//! Parsers for flags that name a file or a folder.

use std::path::PathBuf;

use clap::builder::{OsStringValueParser, TypedValueParser, ValueParser};

use crate::input;

/// Parses a path with `crate::input`.
pub(super) fn parse_path() -> ValueParser {
    OsStringValueParser::new().try_map(|text| input::path(&text)).into()
}

/// The same, with an empty path as `None`.
pub(super) fn parse_path_or_none() -> ValueParser {
    let read = |text: std::ffi::OsString| match text.to_str() {
        Some(text) if input::bare(text).is_empty() => Ok(PathBuf::new()),
        _ => input::path(&text),
    };
    OsStringValueParser::new().try_map(read).into()
}
