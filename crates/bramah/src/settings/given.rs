//! A value as the user gave it, its source, and the error for a wrong one.

use std::fmt;

use super::table::Setting;

/// The source of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A flag on the command line.
    Flag,
    /// An environment variable.
    Environment,
    /// A line of the settings file.
    File {
        /// The file as the user named it.
        name: String,
        /// The number of the line, from 1.
        line: usize,
    },
    /// The default in the table.
    Default,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Flag => write!(f, "the command line"),
            Source::Environment => write!(f, "the environment"),
            Source::File { name, line } => write!(f, "{name}:{line}"),
            Source::Default => write!(f, "the default"),
        }
    }
}

/// A value with its source.
#[derive(Clone, Debug)]
pub struct Given {
    /// The setting.
    pub setting: &'static Setting,
    /// The text, in the form of the flag.
    pub value: String,
    /// The source.
    pub source: Source,
}

/// One or more mistakes in the settings, each on its own line: what is wrong, and what to write instead.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SettingError(String);

impl SettingError {
    /// An error with this message.
    pub fn new(message: impl Into<String>) -> Self {
        Self(message.into())
    }

    /// Reports all mistakes together.
    pub(super) fn all(mistakes: Vec<Self>) -> Result<(), Self> {
        let lines: Vec<String> = mistakes.into_iter().map(|mistake| mistake.0).collect();
        if lines.is_empty() { Ok(()) } else { Err(Self(lines.join("\n"))) }
    }
}
