//! The principals of each ACL. The files in `/acl` are parsed when they change, and not for each node that
//! they govern.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;

use crate::names::path::Path;
use crate::names::principal::{ACL_DIRECTORY, EVERYBODY, Principal};
use crate::rules::Rules;
use crate::tree::acl_includes::{Includes, Reach};
use crate::tree::acl_text::{AclLine, for_each_name, lists_anybody, text_lines};
use crate::tree::node::Kind;

/// The file in `/acl` whose lines begin with the ids of revoked tokens.
pub(crate) const REVOKED_TOKENS: &str = "revoked-tokens";

/// A file that lists principals.
#[derive(Clone, Debug)]
struct AclFile {
    contents: Bytes,
    /// Start and end of each line, sorted by the text of the lines.
    lines: Vec<(u32, u32)>,
    /// Further names that the file lists under the rules of version 2, sorted: see [`for_each_name`].
    more: Vec<Box<str>>,
    lists_anybody: bool,
    /// Whether one of the `lines` is `*`. Most checks then need only one search.
    has_line_for_everybody: bool,
    /// For [`REVOKED_TOKENS`], the ids in it, sorted.
    tokens: Vec<u128>,
    /// For [`REVOKED_TOKENS`], the least generation that the tokens of a principal must have.
    generations: BTreeMap<Box<str>, u64>,
}

impl AclFile {
    fn read(contents: &Bytes) -> AclFile {
        let start = contents.as_ptr() as usize;
        let lines =
            contents.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).filter(|line| !line.is_empty());
        let mut lines: Vec<(u32, u32)> = lines
            .map(|line| {
                // A file has at most MAX_CONTENTS_BYTES, which fits.
                let from = line.as_ptr() as usize - start;
                (from as u32, (from + line.len()) as u32)
            })
            .collect();
        lines.sort_unstable_by_key(|line| text(contents, *line));
        lines.dedup_by_key(|line| text(contents, *line));
        lines.shrink_to_fit();
        let lists_anybody = lists_anybody(contents);
        let mut file = AclFile {
            contents: contents.clone(),
            lines,
            more: Vec::new(),
            lists_anybody,
            has_line_for_everybody: false,
            tokens: Vec::new(),
            generations: BTreeMap::new(),
        };
        let mut more = Vec::new();
        for_each_name(contents, |name| {
            if !file.has_line(name) {
                more.push(Box::from(name));
            }
        });
        more.sort_unstable();
        file.more = more;
        file.has_line_for_everybody = file.has_line(EVERYBODY);
        file
    }

    fn allows(&self, name: &str, rules: Rules) -> bool {
        let has_more = |name: &str| self.more.binary_search_by(|more| (**more).cmp(name)).is_ok();
        self.has_line_for_everybody
            || self.has_line(name)
            || (rules.reads_acl_files_as_text() && (has_more(EVERYBODY) || has_more(name)))
    }

    fn has_line(&self, line: &str) -> bool {
        self.lines.binary_search_by_key(&line.as_bytes(), |line| text(&self.contents, *line)).is_ok()
    }
}

fn text(contents: &Bytes, (from, to): (u32, u32)) -> &[u8] {
    &contents[from as usize..to as usize]
}

/// A file with those that it includes. They are looked up when one of them changes, so a check follows no `#include`.
#[derive(Clone, Debug)]
struct Acl {
    own: Arc<AclFile>,
    included: Arc<[Arc<AclFile>]>,
    /// It includes too many files, or too deeply, so that some of them do not count.
    is_cut: bool,
}

impl Acl {
    fn files(&self) -> impl Iterator<Item = &Arc<AclFile>> {
        std::iter::once(&self.own).chain(&*self.included)
    }
}

/// All files in `/acl`.
#[derive(Clone, Debug, Default)]
pub(crate) struct AclFiles {
    by_name: OrdMap<Arc<str>, Acl>,
    includes: Includes,
    uses_groups: bool,
}

impl AclFiles {
    /// A node was created or written.
    pub(crate) fn wrote(&mut self, path: &Path, kind: &Kind) {
        let Some(name) = name(path) else { return };
        let Kind::File(file) = kind else { return };
        let mut read = AclFile::read(file.contents());
        if name == REVOKED_TOKENS {
            read.tokens = token_ids(file.contents());
            read.generations = generations(file.contents());
        }
        let name = Arc::from(name);
        let included = AclLine::all_in(file.contents()).filter_map(|line| match line {
            AclLine::Include(acl) => Some(Arc::from(acl)),
            AclLine::Name(_) => None,
        });
        self.includes.set(&name, included);
        let acl = Acl { own: Arc::new(read), included: Arc::default(), is_cut: false };
        self.by_name.insert(Arc::clone(&name), acl);
        self.follow_change(&name);
    }

    /// A node was deleted.
    pub(crate) fn removed(&mut self, path: &Path) {
        if let Some((name, _)) = name(path).and_then(|name| self.by_name.remove_with_key(name)) {
            self.includes.set(&name, std::iter::empty());
            self.follow_change(&name);
        }
    }

    /// Whether `#include` lines count.
    pub(crate) fn uses_groups(&self) -> bool {
        self.uses_groups
    }

    pub(crate) fn enable_groups(&mut self) {
        if !std::mem::replace(&mut self.uses_groups, true) {
            self.by_name.clone().keys().for_each(|name| self.resolve(name));
        }
    }

    /// The first ACL with an `#include` line, whether or not that counts.
    pub(crate) fn first_includer(&self) -> Option<&str> {
        self.includes.first_includer()
    }

    fn follow_change(&mut self, name: &Arc<str>) {
        if self.uses_groups {
            self.resolve(name);
            self.includes.dependents_of(name).iter().for_each(|dependent| self.resolve(dependent));
        }
    }

    fn resolve(&mut self, name: &Arc<str>) {
        let Reach { names, is_cut } = self.includes.included_by(name);
        let included =
            names.iter().filter_map(|name| Some(Arc::clone(&self.by_name.get(name)?.own))).collect();
        if let Some(acl) = self.by_name.get_mut(name) {
            acl.included = included;
            acl.is_cut = is_cut;
        }
    }

    /// Whether an ACL lists a principal. An ACL without a file allows nobody.
    pub(crate) fn allows(&self, principal: &Principal, acl: &str, rules: Rules) -> bool {
        self.by_name.get(acl).is_some_and(|acl| acl.files().any(|file| file.allows(principal.name(), rules)))
    }

    pub(crate) fn is_revoked(&self, token: &[u8; 16]) -> bool {
        let list = self.by_name.get(REVOKED_TOKENS);
        list.is_some_and(|list| list.own.tokens.binary_search(&u128::from_be_bytes(*token)).is_ok())
    }

    pub(crate) fn token_generation(&self, principal: &Principal) -> u64 {
        let list = self.by_name.get(REVOKED_TOKENS);
        list.and_then(|list| list.own.generations.get(principal.name())).copied().unwrap_or(0)
    }

    /// Whether an ACL lists any principal at all.
    pub(crate) fn lists_anybody(&self, acl: &str) -> bool {
        self.by_name.get(acl).is_some_and(|acl| acl.files().any(|file| file.lists_anybody))
    }

    /// The names that an ACL lists, also through other files.
    pub(crate) fn members(&self, acl: &str) -> BTreeSet<String> {
        let files = self.by_name.get(acl).into_iter().flat_map(Acl::files);
        let names = files.flat_map(|file| AclLine::all_in(&file.contents)).filter_map(|line| match line {
            AclLine::Name(name) => Some(name),
            AclLine::Include(_) => None,
        });
        names.collect()
    }

    /// The ACLs for which some included files do not count.
    pub(crate) fn cut(&self) -> impl Iterator<Item = &str> {
        self.by_name.iter().filter(|(_, acl)| acl.is_cut).map(|(name, _)| &**name)
    }
}

fn token_ids(contents: &[u8]) -> Vec<u128> {
    let is_id = |word: &&str| word.len() == 32 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
    let id = |line: &String| u128::from_str_radix(line.split_whitespace().next().filter(is_id)?, 16).ok();
    let mut ids: Vec<u128> = text_lines(contents).iter().filter_map(id).collect();
    ids.sort_unstable();
    ids
}

/// The line in the list of revoked tokens that revokes all of a principal's tokens below this generation.
pub fn generation_line(principal: &Principal, generation: u64) -> String {
    format!("generation {generation} {}", principal.name())
}

/// The least generation that a principal's tokens must have, according to this list of revoked tokens.
pub fn token_generation(list: &[u8], principal: &Principal) -> u64 {
    generations(list).remove(principal.name()).unwrap_or(0)
}

/// The highest line of a principal counts, because a restore joins two lists.
fn generations(contents: &[u8]) -> BTreeMap<Box<str>, u64> {
    let parse = |line: &String| {
        let (generation, name) = line.trim().strip_prefix("generation ")?.split_once(' ')?;
        Some((Box::from(name), generation.parse::<u64>().ok()?))
    };
    let mut highest = BTreeMap::new();
    for (name, generation) in text_lines(contents).iter().filter_map(parse) {
        let known = highest.entry(name).or_insert(0);
        *known = generation.max(*known);
    }
    highest
}

/// The name of the ACL whose file this is.
fn name(path: &Path) -> Option<&str> {
    let within = path.as_str().strip_prefix(ACL_DIRECTORY)?.strip_prefix('/')?;
    (!within.contains('/')).then_some(within)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::principal::{AclNames, Right};
    use crate::state::State;
    use crate::testing::*;

    fn allows(state: &State, acl: &str, who: &str) -> bool {
        let principal = Principal::named(who).unwrap_or_default();
        let names = AclNames { read: acl.into(), ..AclNames::default() };
        state.may(&principal, &names, Right::Read)
    }

    /// Guarantee A-1: the lines of a file, whatever stands around them; and only those of a file right in `/acl`.
    #[test]
    fn a_file_s_lines_are_its_principals() {
        let mut cell = Cell::with(&["/acl", "/acl/d", "/other"]);
        for (text, contents) in [
            ("/acl/team", "bob\r\n\n  ann \n# eve\nbob\nzoe smith"),
            ("/acl/all", "x\n*"),
            ("/acl/empty", ""),
            ("/acl/d/team", "eve"),
            ("/other/o", "eve"),
        ] {
            cell.run(set(text, contents)).unwrap();
        }
        for (acl, who, expected) in [
            ("team", "ann", true),
            ("team", "bob", true),
            ("team", "zoe smith", true),
            ("team", "zoe", false),
            ("team", "eve", false),
            ("team", "", false),
            ("all", "", true),
            ("all", "eve", true),
            ("empty", "", false),
            ("empty", "ann", false),
            ("d", "eve", false),
            ("d/team", "eve", false),
            ("o", "eve", false),
            ("none", "ann", false),
            ("", "", true),
        ] {
            assert_eq!(allows(&cell.state, acl, who), expected, "{acl}: {who}");
        }
    }

    /// A check searches the parsed lines, and never the contents.
    #[test]
    fn a_file_is_parsed_only_when_it_changes() {
        let mut cell = Cell::with(&["/acl"]);
        cell.run(set("/acl/team", "ann")).unwrap();
        Arc::make_mut(&mut cell.state.tree.acls.by_name.get_mut("team").unwrap().own).lines.clear();
        assert!(!allows(&cell.state, "team", "ann"));
        cell.run(set("/acl/team", "ann")).unwrap();
        assert!(allows(&cell.state, "team", "ann"));
    }

    /// What counts is the file as it is now, also if it comes out of a snapshot, and after a transaction that was refused.
    #[test]
    fn a_changed_file_counts_at_once() {
        let mut cell = Cell::with(&["/acl"]);
        cell.run(set("/acl/team", "ann")).unwrap();
        cell.run(set("/acl/team", "bob")).unwrap();
        assert!(allows(&cell.state, "team", "bob") && !allows(&cell.state, "team", "ann"));
        let remove = |text| {
            crate::command::TxnOperation::Delete(crate::command::Delete {
                path: path(text),
                if_generation: None,
            })
        };
        let then = vec![remove("/acl/team"), remove("/none")];
        cell.refused(crate::command::Command::Txn(crate::command::Txn {
            guards: Vec::new(),
            then,
            otherwise: Vec::new(),
        }));
        let mut bytes = Vec::new();
        cell.state.write_snapshot(&mut bytes).unwrap();
        let restored = State::read_snapshot(&mut &bytes[..]).unwrap();
        assert!(allows(&cell.state, "team", "bob") && allows(&restored, "team", "bob"));
        cell.run(delete("/acl/team")).unwrap();
        assert!(!allows(&cell.state, "team", "bob"));
        cell.run(create_directory("/acl/team")).unwrap();
        assert!(!allows(&cell.state, "team", "bob"));
    }
}
