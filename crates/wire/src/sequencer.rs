//! Sequencers as text: `<path>#x<instance>.<generation>`, with `#s` instead of `#x` for a shared lock.

use std::fmt;

use crate::v1::Sequencer;

impl fmt::Display for Sequencer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mode = if self.shared { 's' } else { 'x' };
        write!(formatter, "{}#{mode}{}.{}", self.path, self.instance, self.generation)
    }
}

/// Parses a sequencer; `None` if the text is not one.
pub fn parse(text: &str) -> Option<Sequencer> {
    // From the right, because a path may contain the same characters.
    let (path, rest) = text.rsplit_once('#')?;
    let shared = match rest.chars().next()? {
        's' => true,
        'x' => false,
        _ => return None,
    };
    let (instance, generation) = rest[1..].split_once('.')?;
    let path = path.starts_with('/').then(|| path.to_owned())?;
    Some(Sequencer { path, instance: number(instance)?, generation: number(generation)?, shared })
}

/// Only digits are allowed. `parse` alone would accept a plus sign.
fn number(text: &str) -> Option<u64> {
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok()).flatten()
}
