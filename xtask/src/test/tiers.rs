//! Decides which tests of Rust are quick, and which are slow. Each test is in exactly one tier.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};

const FILE: &str = "xtask/slow-tests.txt";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tier {
    Quick,
    Slow,
}

/// A line of [`FILE`].
struct Rule {
    line: usize,
    program: String,
    beginning: String,
    tier: Tier,
}

pub(super) struct Tiers(Vec<Rule>);

impl Tiers {
    pub(super) fn read(root: &Path) -> Result<Tiers> {
        Tiers::parse(&fs::read_to_string(root.join(FILE)).with_context(|| format!("cannot read {FILE}"))?)
    }

    fn parse(text: &str) -> Result<Tiers> {
        let mut rules = Vec::new();
        for (line, text) in (1..).zip(text.lines()) {
            let words = Vec::from_iter(text.split('#').next().unwrap_or_default().split_whitespace());
            let (program, beginning, tier) = match words[..] {
                [] => continue,
                [program, beginning] => (program, beginning, Tier::Slow),
                ["except", program, beginning] => (program, beginning, Tier::Quick),
                _ => bail!("{FILE}:{line}: write a test program and the name of a test, as in the summary"),
            };
            rules.push(Rule { line, program: program.to_owned(), beginning: beginning.to_owned(), tier });
        }
        Ok(Tiers(rules))
    }

    /// The last line that matches decides.
    pub(super) fn of(&self, program: &str, test: &str) -> Tier {
        self.0.iter().rfind(|rule| rule.matches(program, test)).map_or(Tier::Quick, |rule| rule.tier)
    }

    /// The lines that match none of these tests, each of which is given with its program.
    pub(super) fn unused<'a>(&self, tests: impl Iterator<Item = (&'a str, &'a str)> + Clone) -> Vec<String> {
        let unused =
            self.0.iter().filter(|rule| !tests.clone().any(|(program, test)| rule.matches(program, test)));
        unused
            .map(|rule| {
                format!("{FILE}:{}: {} has no such test: correct or remove the line", rule.line, rule.program)
            })
            .collect()
    }
}

impl Rule {
    fn matches(&self, program: &str, test: &str) -> bool {
        self.program == program && test.starts_with(&self.beginning)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# Faults\nbramah/it real::  # all\n\nexcept bramah/it real::kills::one\n";

    #[test]
    fn a_test_is_quick_unless_its_last_line_says_otherwise() {
        let tiers = Tiers::parse(TEXT).unwrap();
        assert_eq!(tiers.of("bramah/it", "real::kills::all"), Tier::Slow);
        assert_eq!(tiers.of("bramah/it", "real::kills::one"), Tier::Quick);
        assert_eq!(tiers.of("bramah/it", "unreal::kills::all"), Tier::Quick);
        assert_eq!(tiers.of("cell/it", "real::kills::all"), Tier::Quick);
    }

    #[test]
    fn a_line_that_is_wrong_or_matches_nothing_is_named() {
        let unused = Tiers::parse(TEXT).unwrap().unused([("bramah/it", "real::kills::all")].into_iter());
        assert!(unused.len() == 1 && unused[0].starts_with("xtask/slow-tests.txt:4: "), "{unused:?}");
        assert!(Tiers::parse("\nreal::").is_err_and(|error| error.to_string().contains(".txt:2: ")));
    }
}
