//! The metrics of mirrors and of withheld locks. Everybody may read metrics, so they name source cells, and no paths.

use std::collections::BTreeMap;

use bramah_machine::State;
use bramah_machine::internal::{Cause, notices};
use bramah_metrics::MetricsText;
use bramah_wire::mirrors::mirror_status::State::{Copying, Following, Interrupted, Stopped};

use super::text::Metrics;
use crate::reports::warnings::mirror_status::{Now, age_ms, state_of};

pub(super) fn write(text: &mut MetricsText, state: &State, now: Now) {
    let notices = notices(state);
    let mut embargoes = text.gauge("lock_embargoes", "Number of scopes whose locks are withheld, by cause");
    for cause in Cause::NAMES {
        embargoes.sample(
            &[("cause", cause)],
            notices.iter().filter(|it| it.embargo.cause.name() == cause).count(),
        );
    }
    let mut by_source = BTreeMap::<&str, Vec<_>>::new();
    state.mirrors().for_each(|mirror| by_source.entry(&mirror.cell).or_default().push(mirror));
    // Without any sample, a cell without mirrors would look like a misspelt query.
    if by_source.is_empty() {
        by_source.insert("", Vec::new());
    }
    let mut counts = text.gauge("mirrors", "Number of mirrors in this cell, by source cell and state");
    for (source, mirrors) in &by_source {
        for wanted in [Copying, Following, Interrupted, Stopped] {
            let count = mirrors.iter().filter(|mirror| state_of(mirror, now) == wanted).count();
            counts.sample(&[("source", source), ("state", &wanted.as_str_name().to_lowercase())], count);
        }
    }
    let mut ages = text.gauge("mirror_age_seconds", "Age of the oldest mirror of each source cell");
    for (source, mirrors) in &by_source {
        let oldest = mirrors.iter().map(|mirror| age_ms(mirror, now)).max().unwrap_or(0);
        ages.sample(&[("source", source)], oldest as f64 / 1_000.0);
    }
}
