//! The test suite of the crate etcd-client, as it is published.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use xtask::http;
use xtask::suite::programs::{self, new_folder};
use xtask::suite::setting::{INSTALL_WITHIN, Setting, command, on_path};
use xtask::suite::stores::{Cluster, Store};
use xtask::suite::tally::{LeftOut, Tally};
use xtask::workspace;

const RELEASE: &str = "0.21.1";

const LEFT_OUT: LeftOut = &[
    ("test_cluster", "adds a member on another host"),
    ("test_get_stream_chunked", "needs a server that limits requests to 10 KiB"),
    ("test_auth_refresh_token_once_for_concurrent_calls", "counts calls in etcd's own metrics"),
];

pub(super) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let protoc = setting.debian("protobuf-compiler", || on_path("protoc"))?;
    let imported =
        || Some(protoc.parent()?.with_file_name("include").join("google/protobuf/descriptor.proto"));
    setting.debian("libprotobuf-dev", || imported().filter(|file| file.exists()))?;
    let sources = sources(setting)?;
    // A test waits for its token to end.
    let short_tokens = match setting.store {
        Store::Bramah(_) => "--etcd-token-lifetime 2s",
        _ => "--auth-token-ttl 2",
    };
    let cluster = Cluster::new(&setting.store, &setting.folder.join("store"), 1, short_tokens)?.started()?;
    // The tests switch Auth on, and expect this user.
    let user = serde_json::json!({ "name": "root", "user": "root", "password": "rootpwd", "role": "root" });
    for call in ["role/add", "user/add", "user/grant"] {
        http::post(cluster.address(0), &format!("/v3/auth/{call}"), &user)?;
    }

    let mut cargo = workspace::cargo(&sources, &["test", "--locked", "--no-fail-fast"]);
    cargo.args(["--test", "client", "--test", "namespace", "--", "--include-ignored", "--exact"]);
    // Some tests need what those before them have written.
    cargo.arg("--test-threads=1").args(LEFT_OUT.iter().flat_map(|(test, _)| ["--skip", test]));
    cargo.env("CARGO_TARGET_DIR", sources.join("target")).env("CARGO_PROFILE_DEV_DEBUG", "0");
    cargo.env("PROTOC", protoc).env("TEST_ENDPOINT", cluster.address(0));
    let log = setting.folder.join("cargo.log");
    let ended = programs::run(cargo, &log, INSTALL_WITHIN)?;
    tally.leave_out(LEFT_OUT);
    for (test, verdict) in
        ended.text.lines().filter_map(|line| line.strip_prefix("test ")?.split_once(" ... "))
    {
        match verdict {
            "ok" => tally.passed += 1,
            _ => tally.failures.push(test.to_owned()),
        }
    }
    ensure!(ended.succeeded || !tally.failures.is_empty(), "cargo failed: see {}", log.display());
    cluster.all_alive()
}

/// A copy of the crate, whose tests take the address from a variable instead of using port 2379.
fn sources(setting: &Setting) -> Result<PathBuf> {
    let folder = setting.cache()?.join(format!("etcd-client-{RELEASE}"));
    let sources = folder.join("sources");
    if folder.join("complete").exists() {
        return Ok(sources);
    }
    new_folder(&folder)?;
    let mut copy = command("cp", &["-R"]);
    copy.arg(download(setting, &folder)?).arg(&sources);
    setting.install(copy)?;
    let settings = sources.join("tests/testing.rs");
    let manifest = sources.join("Cargo.toml");
    let text = fs::read_to_string(&settings)?;
    let fixed = r#""localhost:2379""#;
    ensure!(text.contains(fixed), "{} names no address", settings.display());
    fs::write(settings, text.replace(fixed, r#"env!("TEST_ENDPOINT")"#))?;
    // The cache may lie below a workspace.
    fs::write(&manifest, fs::read_to_string(&manifest)? + "\n[workspace]\n")?;
    fs::write(folder.join("complete"), "")?;
    Ok(sources)
}

/// Cargo downloads a crate for a package that depends on it.
fn download(setting: &Setting, folder: &Path) -> Result<PathBuf> {
    let manifest = format!(
        "[package]\nname = \"download\"\nedition = \"2024\"\n[lib]\npath = \"lib.rs\"\n\
         [dependencies]\netcd-client = \"={RELEASE}\"\n[workspace]\n"
    );
    fs::write(folder.join("Cargo.toml"), manifest)?;
    let metadata = setting.install(workspace::cargo(folder, &["metadata", "--format-version", "1"]))?;
    let metadata: Value = serde_json::from_str(&metadata)?;
    let mut packages = metadata["packages"].as_array().into_iter().flatten();
    let package = packages.find(|package| package["name"] == "etcd-client");
    let sources = package.and_then(|package| Path::new(package["manifest_path"].as_str()?).parent());
    Ok(sources.context("cargo did not download etcd-client")?.to_owned())
}
