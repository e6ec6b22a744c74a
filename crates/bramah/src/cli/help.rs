//! Arranges `bramah --help` by task, and keeps the help of a command to its own flags.

use std::fmt::Write;

use clap::{Arg, Command};

const GROUPS: [(&str, &[&str]); 7] = [
    ("Run a cell", &["dev", "init", "server", "check", "demo", "bench"]),
    (
        "Read and write data",
        &["get", "set", "ls", "tree", "stat", "mkdir", "rm", "cp", "counter", "txn", "watch"],
    ),
    ("Coordinate and serve", &["lock", "elect", "queue", "run", "service", "route", "proxy", "agent"]),
    ("Operate", &["status", "top", "ready", "member", "backup", "session", "du", "quota"]),
    ("Secure", &["cert", "token", "acl"]),
    ("Work with etcd and other cells", &["etcd", "cell", "mount", "mirror"]),
    ("Install", &["completions", "man-pages"]),
];

const EXAMPLES: &str = "  bramah dev                                 # a cell on this machine
  bramah set -p /config/greeting hello
  bramah counter incr /visits
  bramah lock /jobs/backup -- ./backup.sh    # on one machine at a time
  bramah --addresses 10.0.0.1:7501 status
  bramah help backup restore";

/// The definition of the program, whose help lists the commands in groups. clap has no headings for them.
pub(super) fn grouped(program: Command) -> Command {
    let style = *program.get_styles().get_header();
    let mut lists = String::new();
    for (heading, names) in GROUPS {
        let commands = names.iter().filter_map(|name| program.find_subcommand(name)).cloned();
        let commands = commands.zip(0..).map(|(command, place)| command.display_order(place));
        let mut group = Command::new("group")
            .subcommands(commands)
            .disable_help_subcommand(true)
            .help_template("{subcommands}");
        let _ = writeln!(lists, "{style}{heading}:{style:#}\n{}", group.render_help().ansi());
    }
    with_brief_common_flags(program).help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{lists}{style}Examples:{style:#}\n{EXAMPLES}\n\n\
         {style}Flags of every command:{style:#}\n{{options}}{{after-help}}"
    ))
}

/// Lets each command only name the flags that all have. The help of the program itself describes them.
fn with_brief_common_flags(program: Command) -> Command {
    let common = Vec::from_iter(program.get_arguments().filter(|flag| flag.is_global_set()).cloned());
    program.mut_subcommands(|command| naming(command, &common))
}

/// Replaces the descriptions of these flags by their names, in a command and in all below it.
fn naming(command: Command, common: &[Arg]) -> Command {
    let is_inherited = |flag: &&Arg| command.get_arguments().all(|own| own.get_id() != flag.get_id());
    let inherited = Vec::from_iter(common.iter().filter(is_inherited));
    let names = Vec::from_iter(inherited.iter().filter_map(|flag| Some(format!("--{}", flag.get_long()?))));
    let style = *command.get_styles().get_header();
    let own_end = command.get_after_help().map(|text| format!("\n\n{}", text.ansi())).unwrap_or_default();
    let end = format!(
        "{style}Flags of every command{style:#} (see `bramah --help`):\n  {}{own_end}",
        names.join(", ")
    );
    // clap passes a global flag down only to a command that lacks it, so a hidden copy takes its place.
    let hidden = inherited.into_iter().map(|flag| flag.clone().hide(true));
    command.args(hidden).after_help(end).mut_subcommands(|below| naming(below, common))
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn each_command_is_in_one_group() {
        let program = Cli::command();
        let mut shown =
            Vec::from_iter(program.get_subcommands().filter(|it| !it.is_hide_set()).map(Command::get_name));
        let mut listed = GROUPS.map(|(_, names)| names).concat();
        shown.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, shown);
        let help = Cli::read(["bramah".into(), "--help".into()]).unwrap_err().to_string();
        assert!(help.contains("Operate:\n  status ") && help.contains("--addresses"), "{help}");
    }

    #[test]
    fn a_command_describes_its_own_flags_and_only_names_the_common_ones() {
        let help = |line: &str| Cli::read(line.split(' ').map(Into::into)).unwrap_err().to_string();
        for line in
            ["bramah tree --help", "bramah tree --json -h", "bramah help backup restore", "bramah server -h"]
        {
            let help = help(line);
            assert!(help.contains("--token-file, ") && !help.contains("BRAMAH_TOKEN_FILE"), "{help}");
        }
        assert!(help("bramah tree --help").contains("Maximum number of levels"));
        assert!(help("bramah --help").contains("BRAMAH_TOKEN_FILE"));
        assert!(help("bramah tree --adresses a:1").contains("'--addresses'"), "a typo still gets its hint");
    }

    #[test]
    fn the_examples_parse() {
        for line in EXAMPLES.lines() {
            let parsed = Cli::try_parse_from(line.split('#').next().unwrap().split_whitespace());
            assert!(parsed.err().is_none_or(|error| !error.use_stderr()), "{line}");
        }
    }

    #[test]
    fn listing_and_removing_have_both_spellings_everywhere() {
        let mut commands = vec![Cli::command()];
        while let Some(command) = commands.pop() {
            for [long, short] in [["list", "ls"], ["remove", "rm"]] {
                let [long, short] =
                    [long, short].map(|name| command.find_subcommand(name).map(Command::get_name));
                assert_eq!(long, short, "in {}", command.get_name());
            }
            commands.extend(command.get_subcommands().cloned());
        }
        assert_eq!(Cli::command().find_subcommand("snapshot").unwrap().get_name(), "backup");
    }
}
