//! `bramah backup inspect`: checks a backup completely, and shows what it is.

use std::path::Path;

use super::source::Source;
use super::{as_json, describe};
use crate::cli::{Shared, StoreArgs};
use crate::output::{Failure, Printer};

/// Reads the whole state, so a backup that passes can be restored by this program.
pub(super) async fn run(shared: &Shared, file: &Path, store: &StoreArgs) -> Result<(), Failure> {
    let backup = Source::of(file, store)?.read().await?;
    let text = format!("{}\nThe backup is complete and undamaged.", describe(backup.header()));
    Printer { json: shared.is_json() }.answer(text, as_json(backup.header()))
}
