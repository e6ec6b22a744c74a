//! The real command line parses every `bramah` command in the manual, including those that no test can run.

use std::collections::BTreeSet;
use std::ffi::OsString;

use bramah::cli::Cli;
use clap::error::{ContextKind, ErrorKind};

use crate::docs::repository;

/// The words of a command, up to where the shell would end it.
fn words(command: &str) -> Vec<String> {
    let (mut words, mut quote) = (vec![String::new()], None);
    for letter in command.replace(" 2>", " >").chars() {
        let word = words.last_mut().expect("there is always one");
        match (quote, letter) {
            (None, '\'' | '"') => quote = Some(letter),
            (Some(open), _) if open == letter => quote = None,
            (None, '#') if word.is_empty() => break,
            (None, '|' | ';' | '&' | '<' | '>' | ')') => break,
            (None, ' ') => words.push(String::new()),
            _ => word.push(letter),
        }
    }
    words.retain(|word| !word.is_empty() && word != "…");
    words
}

/// The commands of a page, each with whether it must be complete. Prose may name a command without its arguments.
fn commands(page: &str) -> Vec<(String, bool)> {
    let mut found = Vec::new();
    for (number, part) in page.replace("\\\n", " ").split("```").enumerate() {
        if number % 2 == 0 {
            found.extend(part.split('`').skip(1).step_by(2).map(|code| (code.replace('\n', " "), false)));
        } else if part.starts_with("sh\n") {
            found.extend(part.lines().map(|line| (line.trim().to_owned(), true)));
        } else if part.starts_with("console\n") {
            found.extend(part.lines().filter_map(|line| Some((line.strip_prefix("$ ")?.to_owned(), true))));
        }
    }
    let prefixes = ["sudo -u bramah ", "sudo "];
    found
        .into_iter()
        .map(|(command, is_complete)| {
            let bare = prefixes.iter().find_map(|prefix| command.strip_prefix(prefix)).unwrap_or(&command);
            (bare.to_owned(), is_complete)
        })
        .filter(|(command, _)| command.starts_with("bramah "))
        .collect()
}

fn is_placeholder(word: &str) -> bool {
    let is_in_capitals = !word.contains(char::is_lowercase) && word.contains(char::is_uppercase);
    word.is_empty() || word.contains(['$', '…']) || is_in_capitals
}

fn usage_error(command: &str, must_be_complete: bool) -> Option<clap::Error> {
    let error = Cli::read(words(command).into_iter().map(OsString::from)).err()?;
    let names_placeholder = |kind| error.get(kind).is_some_and(|word| is_placeholder(&word.to_string()));
    let is_fine = match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => true,
        ErrorKind::MissingRequiredArgument
        | ErrorKind::MissingSubcommand
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => !must_be_complete,
        ErrorKind::InvalidSubcommand => names_placeholder(ContextKind::InvalidSubcommand),
        // A flag without its value is reported as an empty value.
        ErrorKind::InvalidValue | ErrorKind::ValueValidation => names_placeholder(ContextKind::InvalidValue),
        _ => false,
    };
    (!is_fine).then_some(error)
}

#[test]
fn every_command_of_the_manual_parses() {
    let docs = std::fs::read_dir(repository().join("docs")).expect("the manual is there");
    let pages = docs.map(|entry| entry.expect("an entry").path()).chain([repository().join("README.md")]);
    let (mut parsed, mut wrong) = (BTreeSet::new(), Vec::new());
    for path in pages.filter(|path| path.extension().is_some_and(|extension| extension == "md")) {
        for (command, must_be_complete) in commands(&std::fs::read_to_string(&path).expect("text")) {
            // The manual names many commands again and again, and each parse builds the whole command line.
            if parsed.insert((command.clone(), must_be_complete))
                && let Some(error) = usage_error(&command, must_be_complete)
            {
                wrong.push(format!("{}: {command}\n{error}", path.display()));
            }
        }
    }
    assert!(parsed.len() > 200, "only {} commands were found", parsed.len());
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn wrong_commands_are_noticed() {
    let page = "Run `bramah acl\ninit alice` or `bramah member remove`.\n```sh\nbramah member \\\n remove # which?\n```\n";
    let found = commands(page);
    let wrong: Vec<bool> =
        found.iter().map(|(command, whole)| usage_error(command, *whole).is_some()).collect();
    assert_eq!(wrong, [true, false, true], "{found:?}");
}
