//! Shows how far a long command has come, on a terminal only.

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// Its length grows as the command finds its work.
pub(super) fn bar(verb: &str, is_shown: bool) -> ProgressBar {
    let target = if is_shown { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    let style = ProgressStyle::with_template(&format!("{verb} {{wide_bar}} {{human_pos}}/{{human_len}}"));
    ProgressBar::with_draw_target(Some(0), target)
        .with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}

/// What became of a node or key that was to be copied.
#[derive(Clone, Copy)]
pub(super) enum Copied {
    Written,
    /// The copy was there already.
    Unchanged,
    /// It belongs to a session or a lease, or was deleted meanwhile.
    Skipped,
}

/// Counts nodes or keys, in the order of the variants of [`Copied`].
pub(super) struct Tally {
    pub(super) bar: ProgressBar,
    pub(super) counts: [u64; 3],
}

impl Tally {
    pub(super) fn add(&mut self, copied: Copied) {
        self.counts[copied as usize] += 1;
        self.bar.inc(1);
    }
}
