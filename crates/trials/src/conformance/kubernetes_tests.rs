//! Tests that Kubernetes has for itself: those of the storage of its API server, and integration tests.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use xtask::go_programs;
use xtask::suite::programs::{isolated, new_folder};
use xtask::suite::setting::{Setting, command};
use xtask::suite::stores::Member;
use xtask::suite::tally::Tally;

use super::go_tests::{build, run_tests};

const STORAGE: &str = "k8s.io/apiserver/pkg/storage";

/// The packages below `STORAGE` that start an etcd inside the test, or use one that does.
const REPLACED: [&str; 2] = ["etcd3/testserver", "etcd3/testing"];

/// Packages below `test/integration`, and those of their tests that depend most on the store.
const INTEGRATION: &[(&str, &[&str])] = &[
    (
        "apiserver",
        &[
            "TestListOptions",
            "TestListResourceVersion0",
            "TestAPIListChunking",
            "TestAPIListChunkingWithLabelSelector",
            "TestDefaultStorageEncoding",
            "TestMaxResourceSize",
            "TestPatchConflicts",
            "TestShardedList",
            "TestShardedWatch",
            "TestWatchTransformCaching",
        ],
    ),
    (
        "etcd",
        &[
            "TestCrossGroupStorage",
            "TestOverlappingBuiltInResources",
            "TestOverlappingCustomResourceAPIService",
            "TestOverlappingCustomResourceCustomResourceDefinition",
        ],
    ),
    (
        "garbagecollector",
        &[
            "TestCascadingDeletion",
            "TestCrossNamespaceReferencesWithoutWatchCache",
            "TestOrphaning",
            "TestStressingCascadingDeletion",
        ],
    ),
];

pub(super) fn storage(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let module = setting.with_go(go_programs::kubernetes_module)?;
    let original = folder_of(setting, &module, STORAGE)?;
    // Go lets nothing replace a file of a module, so the packages are copied into ours.
    let copy = module.join("storage");
    new_folder(&copy)?;
    for package in ["etcd3", "etcd3/testing", "cacher"] {
        copy_package(&original.join(package), &copy.join(package))?;
    }
    copy_package(&setting.source("testserver"), &copy.join("etcd3/testserver"))?;

    // The other tests of the watch cache use no store.
    let with_store = ["cacher_test.go", "lister_watcher_test.go"];
    let with_store: Result<String, _> =
        with_store.iter().map(|file| fs::read_to_string(copy.join("cacher").join(file))).collect();
    let with_store = with_store?;
    for (package, tests) in [("etcd3", vec![".*"]), ("cacher", test_names(&with_store))] {
        let mut test = isolated(build(&module, &format!("./storage/{package}"))?, &setting.folder);
        let one = [Member::new("{clients}", "{peers}")];
        let arguments = setting.store.arguments(&one, 0);
        test.env("STORE_PROGRAM", setting.store.program());
        test.env("STORE_ARGUMENTS", format!("{arguments} {} {{progress}}", setting.store.progress_option()));
        test.current_dir(original.join(package));
        let subtests = run_tests(test, setting, package, &tests, tally)?;
        tally.notes.push(format!("{package}: {subtests} subtests passed"));
    }
    Ok(())
}

pub(super) fn integration(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let module = setting.with_go(go_programs::kubernetes_module)?;
    for (name, tests) in INTEGRATION {
        let package = format!("k8s.io/kubernetes/test/integration/{name}");
        let (program, folder) = (build(&module, &package)?, folder_of(setting, &module, &package)?);
        let cluster = setting.cluster(1)?;
        // A process for each, because an API server that starts too slowly ends its process.
        for one in *tests {
            let mut test = isolated(&program, &setting.folder);
            // Without a PATH, a test cannot start an etcd instead.
            test.current_dir(&folder).env("KUBE_INTEGRATION_ETCD_URL", cluster.urls()).env_remove("PATH");
            run_tests(test, setting, one, &[one], tally)?;
        }
        ensure!(cluster.revision(0)? > 1, "{name}: the tests did not use the store");
    }
    Ok(())
}

fn folder_of(setting: &Setting, module: &Path, package: &str) -> Result<PathBuf> {
    let mut list = command("go", &["list", "-mod=mod", "-find", "-f", "{{.Dir}}", package]);
    list.current_dir(module);
    Ok(PathBuf::from(setting.install(list)?.trim()))
}

/// Copies the Go files of a folder, and lets them import the copies of `REPLACED`.
fn copy_package(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from).with_context(|| format!("cannot list {}", from.display()))? {
        let entry = entry?;
        if entry.path().extension().is_some_and(|extension| extension == "go") {
            let text = REPLACED.iter().fold(fs::read_to_string(entry.path())?, |text, package| {
                text.replace(&format!("\"{STORAGE}/{package}\""), &format!("\"peers/storage/{package}\""))
            });
            fs::write(to.join(entry.file_name()), text)?;
        }
    }
    Ok(())
}

fn test_names(source: &str) -> Vec<&str> {
    let functions = source.lines().filter_map(|line| line.strip_prefix("func ")?.split_once('('));
    functions.map(|(name, _)| name).filter(|name| name.starts_with("Test")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tests_are_named() {
        assert_eq!(
            test_names("func TestA(t *testing.T) {\nfunc helper() {\nfunc (a b) TestC() {"),
            ["TestA"]
        );
    }
}
