//! `bramah man-pages`: writes the manual from the definition of the command line.

use clap::CommandFactory;
use serde_json::json;

use crate::cli::{Cli, ManPagesArgs, Shared};
use crate::output::{Failure, Printer};

/// Writes a page for the program and for each command.
pub fn run(shared: &Shared, args: &ManPagesArgs) -> Result<(), Failure> {
    let folder = args.folder.display();
    let written = std::fs::create_dir_all(&args.folder)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), &args.folder));
    written.map_err(|error| Failure::refused(format!("cannot write man pages to {folder}: {error}")))?;
    let text = format!("wrote the man pages; `man -l {folder}/bramah.1` shows the first one");
    Printer { json: shared.is_json() }.answer(text, json!({ "folder": args.folder }))
}
