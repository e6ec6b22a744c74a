//! What becomes of each setting in the files.

use serde::Serialize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    Obeyed,
    /// It has no effect, and needs none. Only `--check` mentions it.
    Unneeded,
    /// It has no effect, which an operator should know.
    Ignored,
    /// Traffic would go elsewhere without it, so the agent does not start.
    Refused,
}

/// It never has the value of a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Remark {
    pub verdict: Verdict,
    pub setting: String,
    pub detail: String,
}

impl Verdict {
    pub fn on(self, setting: impl Into<String>, detail: impl Into<String>) -> Remark {
        Remark { verdict: self, setting: setting.into(), detail: detail.into() }
    }
}

impl std::fmt::Display for Remark {
    fn fmt(&self, text: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let verdict = format!("{:?}", self.verdict).to_lowercase();
        let colon = if self.detail.is_empty() { "" } else { ": " };
        write!(text, "{verdict} {}{colon}{}", self.setting.escape_debug(), self.detail)
    }
}
