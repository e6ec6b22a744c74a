//! Which module of a crate may use which: the order of the `mod` lines says it, in `lib.rs` and in each `mod.rs`.
//!
//! A module may use the modules that are declared above it, its own children, and what its parents define. Therefore no
//! two modules need each other, and a crate can be read from top to bottom. Tests may use everything. The check sees
//! paths, and not calls of methods.

use std::collections::{BTreeMap, BTreeSet};

use super::TextFile;
use super::rust_code::{self, Path};

/// A module that has a file of its own.
struct Module<'a> {
    file: &'a str,
    children: Vec<&'a str>,
    items: BTreeSet<&'a str>,
    imports: Vec<Path<'a>>,
    /// All paths of the file that lead to other modules of the crate.
    uses: Vec<Path<'a>>,
}

/// The modules of a crate by their paths. That of the root is empty.
type Modules<'a> = BTreeMap<Vec<&'a str>, Module<'a>>;

pub(super) fn problems(files: &[TextFile]) -> Vec<String> {
    let roots = files.iter().filter_map(|file| {
        let (folder, name) = file.path.rsplit_once("/src/")?;
        matches!(name, "lib.rs" | "main.rs").then_some(folder)
    });
    let crates: BTreeSet<&str> = roots.collect();
    crates.into_iter().flat_map(|folder| of_crate(files, folder)).collect()
}

fn of_crate(files: &[TextFile], folder: &str) -> Vec<String> {
    let files: BTreeMap<&str, &str> =
        files.iter().map(|file| (file.path.as_str(), file.text.as_str())).collect();
    let source = format!("{folder}/src");
    let mut modules = Modules::new();
    for root in ["lib.rs", "main.rs"] {
        if modules.is_empty() {
            add(&files, &source, &format!("{source}/{root}"), Vec::new(), &mut modules);
        }
    }
    let mut problems = Vec::new();
    for (path, module) in &modules {
        let mut seen = BTreeSet::new();
        for used in &module.uses {
            let target = resolve(&modules, path, &used.segments, 0);
            // Once for each pair of files.
            if let Some(reason) = forbidden(&modules, path, &target)
                && seen.insert(target)
            {
                problems.push(format!("{}:{}: {reason}", module.file, used.line));
            }
        }
    }
    problems
}

/// Adds the module in this file, and all below it. `folder` holds the files of its children.
fn add<'a>(
    files: &BTreeMap<&'a str, &'a str>,
    folder: &str,
    file: &str,
    path: Vec<&'a str>,
    modules: &mut Modules<'a>,
) {
    let Some((&file, &text)) = files.get_key_value(file) else { return };
    let tokens = rust_code::tokens(text);
    let children = rust_code::modules(&tokens);
    for &child in &children {
        let path = within(&path, child);
        let folder = format!("{folder}/{child}");
        for file in [format!("{folder}.rs"), format!("{folder}/mod.rs")] {
            add(files, &folder, &file, path.clone(), modules);
        }
    }
    let items = rust_code::items(&tokens);
    let imports = rust_code::imports(&tokens);
    modules.insert(path, Module { file, children, items, imports, uses: rust_code::own_paths(&tokens) });
}

/// The path of a module's child.
fn within<'a>(module: &[&'a str], child: &'a str) -> Vec<&'a str> {
    let mut path = module.to_vec();
    path.push(child);
    path
}

/// A re-export may lead to another one, but never to so many.
const MOST_REEXPORTS: usize = 8;

/// The module that a path leads to, as seen from the module `from`. A re-export leads to where the item comes from.
fn resolve<'a>(modules: &Modules<'a>, from: &[&'a str], path: &[&'a str], reexports: usize) -> Vec<&'a str> {
    let mut module = from.to_vec();
    for (place, &segment) in path.iter().enumerate() {
        let here = &modules[&module];
        let child = within(&module, segment);
        match segment {
            "crate" => module.clear(),
            "self" => {}
            "super" => {
                module.pop();
            }
            _ if modules.contains_key(&child) => module = child,
            name if reexports < MOST_REEXPORTS => {
                // `use a::b` without `crate` is another crate, unless `a` is a child.
                let is_own = |import: &&Path<'a>| {
                    let first = import.segments[0];
                    matches!(first, "crate" | "self" | "super") || here.children.contains(&first)
                };
                let imported = here.imports.iter().filter(is_own).find_map(|import| {
                    if import.name == name {
                        return Some([&import.segments[..], &path[place + 1..]].concat());
                    }
                    // `use a::*`
                    let all_of = import.segments.strip_suffix(&["*"])?;
                    let exporter = resolve(modules, &module, all_of, reexports + 1);
                    let exports = modules[&exporter].items.contains(name);
                    exports.then(|| [all_of, &path[place..]].concat())
                });
                let Some(imported) = imported else { break };
                return resolve(modules, &module, &imported, reexports + 1);
            }
            _ => break,
        }
    }
    module
}

/// Why a module may not use another one; `None` if it may.
fn forbidden(modules: &Modules<'_>, user: &[&str], used: &[&str]) -> Option<String> {
    let common = user.iter().zip(used).take_while(|(one, other)| one == other).count();
    // A module may use its parents and all modules within itself.
    let above = *user.get(common)?;
    let below = *used.get(common)?;
    let parent = &modules[&used[..common]];
    let place = |name: &str| parent.children.iter().position(|child| *child == name);
    (place(below) > place(above)).then(|| {
        format!(
            "uses {}, but {} declares `{below}` below `{above}`: move its `mod` line up, or, if they need each other, \
             move what both need into a module above them",
            modules[used].file, parent.file
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(files: &[(&str, &str)]) -> Vec<String> {
        let file = |(path, text): &(&str, &str)| TextFile {
            path: format!("crates/x/src/{path}"),
            text: (*text).to_owned(),
        };
        problems(&files.iter().map(file).collect::<Vec<_>>())
    }

    #[test]
    fn modules_above_are_free_to_use() {
        let files = [
            ("lib.rs", "mod b;\nmod a;\npub use a::A;\nstruct Root;"),
            ("b.rs", "use crate::Root;\nuse self::c::C;\nmod c;"),
            ("b/c.rs", "use super::{B, super::Root};\n// crate::a::A"),
            ("a.rs", "use crate::b::{B, c::C};\n#[cfg(test)]\nmod tests { use crate::z::Z; }"),
        ];
        assert_eq!(found(&files), [""; 0]);
    }

    #[test]
    fn modules_below_are_named_with_both_files() {
        let files = [("lib.rs", "mod b;\nmod a;"), ("b.rs", "\nuse crate::a::{A, B};"), ("a/mod.rs", "")];
        let problems = found(&files);
        assert_eq!(problems.len(), 1, "{problems:?}");
        let expected = "crates/x/src/b.rs:2: uses crates/x/src/a/mod.rs, but crates/x/src/lib.rs declares `a` below `b`: ";
        assert!(problems[0].starts_with(expected), "{problems:?}");
    }

    #[test]
    fn re_exports_of_everything_are_followed() {
        let files = [
            ("lib.rs", "mod b;\nmod a;\npub use a::*;"),
            ("b.rs", "use crate::{A, B};"),
            ("a.rs", "pub fn A() {}"),
        ];
        assert_eq!(found(&files).len(), 1);
        let files = [files[0], ("b.rs", "use crate::B;"), files[2]];
        assert_eq!(found(&files), [""; 0]);
    }

    #[test]
    fn every_way_to_a_module_below_is_seen() {
        let lib = "mod b;\nmod a;\npub use a::A;\nuse crate::A as C;";
        for b in ["fn b() { crate::a::a() }", "use super::a;", "use crate::A;", "use crate::{C, D};"] {
            assert_eq!(found(&[("lib.rs", lib), ("b.rs", b), ("a.rs", "")]).len(), 1, "{b}");
        }
        let nested =
            [("lib.rs", "mod b;\nmod a;"), ("a.rs", ""), ("b.rs", "mod c;"), ("b/c.rs", "use crate::a::A;")];
        assert_eq!(found(&nested).len(), 1);
    }
}
