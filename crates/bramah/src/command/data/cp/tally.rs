//! Counts what a copy has done, and lists what a dry run would do.

use indicatif::ProgressBar;
use serde_json::{Value, json};

use crate::cli::CpArgs;
use crate::command::helpers::progress::bar;
use crate::command::helpers::stores::Store;
use crate::numbers::with_noun;
use crate::output::Failure;

/// What became of a node or key that was to be copied.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Copied {
    Created,
    Overwritten,
    /// The copy was there already.
    Unchanged,
    /// It belongs to a session or a lease, or was deleted meanwhile.
    Skipped,
}

pub(super) struct Tally {
    pub(super) bar: ProgressBar,
    noun: &'static str,
    /// In the order of the variants of [`Copied`].
    counts: [u64; 4],
    is_dry_run: bool,
    /// Each has an action and a name.
    changes: Vec<(&'static str, String)>,
    pub(super) notes: Vec<String>,
}

impl Tally {
    pub(super) fn new(args: &CpArgs, shows_progress: bool) -> Tally {
        Tally {
            bar: bar(if args.dry_run { "comparing" } else { "copying" }, shows_progress),
            noun: if args.flags.store() == Store::Tree { "node" } else { "key" },
            counts: [0; 4],
            is_dry_run: args.dry_run,
            changes: Vec::new(),
            notes: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, copied: Copied, name: String) {
        self.counts[copied as usize] += 1;
        self.bar.inc(1);
        match copied {
            Copied::Created if self.is_dry_run => self.list("create", name),
            Copied::Overwritten if self.is_dry_run => self.list("overwrite", name),
            _ => {}
        }
    }

    /// Names a change in the output.
    pub(super) fn list(&mut self, action: &'static str, name: String) {
        self.changes.push((action, name));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.counts == [0; 4]
    }

    pub(super) fn finish(self, done: Result<(), Failure>) -> Result<(String, Value), Failure> {
        self.bar.finish_and_clear();
        let [created, overwritten, unchanged, skipped] = self.counts;
        let written = created + overwritten;
        let amount = with_noun(written, self.noun);
        match done {
            Err(failure) if written > 0 && !self.is_dry_run => {
                return Err(
                    failure.with_next(format!("copied {amount}; repeat the command to copy the rest"))
                );
            }
            done => done?,
        }
        let (mood, verb) = if self.is_dry_run { ("would ", "would copy") } else { ("", "copied") };
        let mut text =
            String::from_iter(self.changes.iter().map(|(action, name)| format!("{mood}{action} {name}\n")));
        text += &format!("{verb} {amount}");
        text.extend((unchanged > 0).then(|| format!("; {unchanged} were there already")));
        text.extend(
            (skipped > 0).then(|| format!("; left out {skipped} that end with a session or a lease")),
        );
        text.extend(self.notes.iter().map(|note| format!("\n{note}")));
        let mut json = json!({ "copied": written, "unchanged": unchanged, "skipped": skipped });
        if self.is_dry_run || !self.changes.is_empty() {
            json["dry_run"] = self.is_dry_run.into();
            json["changes"] =
                self.changes.iter().map(|(action, name)| json!({ "action": action, "name": name })).collect();
        }
        if !self.notes.is_empty() {
            json["notes"] = self.notes.into();
        }
        Ok((text, json))
    }
}
