//! What the tests of the packages share.

use std::path::PathBuf;
use std::process::Command;

use super::output;
use super::tools::{self, Tool};
use crate::suite::programs::new_folder;
use crate::workspace;

/// An empty folder for a test. If one of `tools` is missing, this reports the test as left out and returns `None`.
pub(super) fn folder_for(test: &str, tools: Vec<Tool>) -> Option<PathBuf> {
    if let Err(missing) = tools::require(tools) {
        println!("LEFT OUT: {missing}");
        return None;
    }
    let folder =
        workspace::target(&workspace::root().unwrap()).unwrap().join("packages-for-tests").join(test);
    new_folder(&folder).unwrap();
    Some(folder)
}

/// The standard output of a command that must succeed.
pub(super) fn printed(command: &mut Command) -> String {
    String::from_utf8(output(command).unwrap()).unwrap()
}
