//! Builds etcd, Kubernetes and other programs from their Go modules, into a cache that outlives the clone.

use std::env;
use std::fs;
use std::io::stderr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::processes::Process;
use crate::workspace;

/// What to do if a check was left out.
pub const NOT_INSTALLED: &str = "needs `go` 1.26 or newer";

/// Kubernetes takes a quarter of an hour on two cores that do nothing else.
const BUILD_WITHIN: Duration = Duration::from_secs(2 * 60 * 60);

/// Programs that are released together, and built in one module of ours.
struct Release {
    name: &'static str,
    version: &'static str,
    /// The programs and their packages.
    programs: &'static [(&'static str, &'static str)],
    /// Returns further lines for `go.mod`.
    replacements: fn(&Path) -> Result<String>,
}

const ETCD_SERVER: &str = "go.etcd.io/etcd/server/v3";

const ETCD: Release = Release {
    name: "etcd",
    version: "v3.7.4",
    programs: &[
        ("etcd", ETCD_SERVER),
        ("etcdctl", "go.etcd.io/etcd/etcdctl/v3"),
        ("etcdutl", "go.etcd.io/etcd/etcdutl/v3"),
    ],
    replacements: |_| Ok(String::new()),
};

/// The older releases of etcd that are Go modules, which 3.4 is not.
const OLDER_ETCDS: [Release; 2] = [
    Release { name: "etcd-3.5", version: "v3.5.36", programs: &[("etcd-3.5", ETCD_SERVER)], ..ETCD },
    Release { name: "etcd-3.6", version: "v3.6.17", programs: &[("etcd-3.6", ETCD_SERVER)], ..ETCD },
];

const KINE: Release =
    Release { name: "kine", version: "v0.17.6", programs: &[("kine", "github.com/k3s-io/kine")], ..ETCD };

const PEBBLE: Release = Release {
    name: "pebble",
    version: "v2.10.3",
    programs: &[
        ("pebble", "github.com/letsencrypt/pebble/v2/cmd/pebble"),
        ("pebble-challtestsrv", "github.com/letsencrypt/pebble/v2/cmd/pebble-challtestsrv"),
    ],
    ..ETCD
};

const VITESS: Release = Release {
    name: "vitess",
    version: "v0.24.4",
    programs: &[("vtctldclient", "vitess.io/vitess/go/cmd/vtctldclient")],
    ..ETCD
};

const CONSUL_TEMPLATE: Release = Release {
    name: "consul-template",
    version: "v0.41.1",
    programs: &[("consul-template", "github.com/hashicorp/consul-template")],
    ..ETCD
};

const KWOK: Release = Release {
    name: "kwok",
    version: "v0.8.0",
    programs: &[("kwok", "sigs.k8s.io/kwok/cmd/kwok")],
    replacements: |_| Ok(String::new()),
};

const KUBERNETES: Release = Release {
    name: "kubernetes",
    version: "v1.37.2",
    programs: &[
        ("kube-apiserver", "k8s.io/kubernetes/cmd/kube-apiserver"),
        ("kube-controller-manager", "k8s.io/kubernetes/cmd/kube-controller-manager"),
        ("kube-scheduler", "k8s.io/kubernetes/cmd/kube-scheduler"),
        ("kubectl", "k8s.io/kubernetes/cmd/kubectl"),
    ],
    replacements: published_siblings,
};

/// The folder with `etcd`, `etcdctl` and `etcdutl`.
pub fn etcd(root: &Path) -> Result<PathBuf> {
    ETCD.install(root)
}

/// The folder with `kube-apiserver`, `kube-controller-manager`, `kube-scheduler` and `kubectl`. They are built
/// unless `$BRAMAH_KUBERNETES` names such a folder.
pub fn kubernetes(root: &Path) -> Result<PathBuf> {
    let Some(folder) = env::var_os("BRAMAH_KUBERNETES").filter(|folder| !folder.is_empty()) else {
        return KUBERNETES.install(root);
    };
    let folder = std::path::absolute(folder)?;
    match KUBERNETES.programs.iter().find(|(name, _)| !folder.join(name).is_file()) {
        Some((name, _)) => bail!("BRAMAH_KUBERNETES is {}, which has no {name}", folder.display()),
        None => Ok(folder),
    }
}

/// The folder with `etcd-3.5` and `etcd-3.6`.
pub fn older_etcds(root: &Path) -> Result<PathBuf> {
    let [first, second] = &OLDER_ETCDS;
    first.install(root).and_then(|_| second.install(root))
}

/// The folder with `kine`.
pub fn kine(root: &Path) -> Result<PathBuf> {
    KINE.install(root)
}

/// The folder with Pebble, which is a certificate authority for tests, and its DNS server.
pub fn pebble(root: &Path) -> Result<PathBuf> {
    PEBBLE.install(root)
}

/// A module of ours in which the packages of Vitess can be tested.
pub fn vitess_module(root: &Path) -> Result<PathBuf> {
    VITESS.module(&cache(root)?)
}

/// The folder with `consul-template`.
pub fn consul_template(root: &Path) -> Result<PathBuf> {
    CONSUL_TEMPLATE.install(root)
}

/// The folder with `kwok`.
pub fn kwok(root: &Path) -> Result<PathBuf> {
    KWOK.install(root)
}

/// A module of ours in which the packages of Kubernetes can be built and tested.
pub fn kubernetes_module(root: &Path) -> Result<PathBuf> {
    KUBERNETES.module(&cache(root)?)
}

/// The sources of kwok, which include the descriptions of what simulated nodes and pods do.
pub fn kwok_sources(root: &Path) -> Result<PathBuf> {
    download(&cache(root)?, &format!("sigs.k8s.io/kwok@{}", KWOK.version), "Dir")
}

pub fn has_go() -> bool {
    Command::new("go").arg("version").output().is_ok_and(|output| output.status.success())
}

/// The folder for what is downloaded and built: `$BRAMAH_PEERS`, or one in the cache of the user.
pub fn cache(root: &Path) -> Result<PathBuf> {
    let set = |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let of_user = set("XDG_CACHE_HOME").or_else(|| Some(set("HOME")?.join(".cache")));
    let folder = match set("BRAMAH_PEERS").or_else(|| Some(of_user?.join("bramah").join("peers"))) {
        Some(folder) => std::path::absolute(folder)?,
        None => workspace::target(root)?.join("peers").join("cache"),
    };
    fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    Ok(folder)
}

impl Release {
    fn install(&self, root: &Path) -> Result<PathBuf> {
        if !has_go() {
            bail!("building {} {NOT_INSTALLED}", self.name);
        }
        let cache = cache(root)?;
        for (name, package) in self.programs {
            let program = cache.join(name);
            if version_of(&program).as_deref() == Some(self.version) {
                continue;
            }
            eprintln!("xtask: building {name} {} with Go, which can take many minutes", self.version);
            let module = self.module(&cache)?;
            // Renamed afterwards, so that the result of an interrupted build is not used.
            go(&module, &["build", "-o", name, package])?;
            fs::rename(module.join(name), &program)?;
        }
        Ok(cache)
    }

    /// Creates the module that sets the version, unless it exists.
    fn module(&self, cache: &Path) -> Result<PathBuf> {
        let folder = cache.join("modules").join(format!("{}-{}", self.name, self.version));
        let complete = folder.join("complete");
        if complete.exists() {
            return Ok(folder);
        }
        fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
        let replacements = (self.replacements)(cache)?;
        fs::write(folder.join("go.mod"), format!("module peers\n\ngo 1.26.0\n{replacements}"))?;
        let packages = self.programs.iter().map(|(_, package)| format!("{package}@{}", self.version));
        let packages: Vec<String> = packages.collect();
        let mut get = vec!["get", "-tool"];
        get.extend(packages.iter().map(String::as_str));
        go(&folder, &get)?;
        fs::write(complete, "")?;
        Ok(folder)
    }
}

/// The version of the module that a program was built from.
fn version_of(program: &Path) -> Option<String> {
    let output = Command::new("go").args(["version", "-m"]).arg(program).output().ok()?;
    read_version(&String::from_utf8_lossy(&output.stdout)).map(str::to_owned)
}

fn read_version(text: &str) -> Option<&str> {
    text.lines().find_map(|line| line.trim().strip_prefix("mod\t"))?.split('\t').nth(1)
}

/// Kubernetes finds its libraries in its own repository. Any other module must name their published versions.
fn published_siblings(cache: &Path) -> Result<String> {
    let manifest = download(cache, &format!("k8s.io/kubernetes@{}", KUBERNETES.version), "GoMod")?;
    let version = KUBERNETES.version.replacen("v1.", "v0.", 1);
    let manifest = fs::read_to_string(manifest)?;
    Ok(siblings(&manifest).map(|module| format!("replace {module} => {module} {version}\n")).collect())
}

fn siblings(manifest: &str) -> impl Iterator<Item = &str> {
    let replaced = manifest.lines().filter_map(|line| line.trim().split_once(" => ./staging/"));
    // Nothing imports these two examples.
    let examples = ["k8s.io/sample-cli-plugin", "k8s.io/sample-controller"];
    replaced.map(|(module, _)| module).filter(move |module| !examples.contains(module))
}

/// Downloads a module, and returns one of its paths: `Dir` or `GoMod`.
pub fn download(folder: &Path, module: &str, path: &str) -> Result<PathBuf> {
    let mut command = Command::new("go");
    command.current_dir(folder).args(["mod", "download", "-json", module]).stderr(Stdio::inherit());
    let output = command.output().context("cannot start go")?;
    let answer: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let path =
        answer[path].as_str().with_context(|| format!("cannot download {module}: {}", answer["Error"]));
    path.map(PathBuf::from)
}

/// Runs `go` in a folder.
pub fn go(folder: &Path, arguments: &[&str]) -> Result<()> {
    let mut command = Command::new("go");
    // Standard output is only for results.
    command.current_dir(folder).args(arguments).stdin(Stdio::null()).stdout(stderr());
    if !Process::spawn(command)?.wait(BUILD_WITHIN)? {
        bail!("`go {}` failed (see above)", arguments.join(" "));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_is_that_of_the_main_module() {
        let text = "etcd: go1.26\n\tpath\ta/b\n\tmod\ta/b\tv3.7.4\th1:x=\n\tdep\tc/d\tv1.0.0\th1:y=\n";
        assert_eq!(read_version(text), Some("v3.7.4"));
        assert_eq!(read_version(""), None);
    }

    #[test]
    fn siblings_are_the_modules_of_the_same_repository() {
        let manifest = "require k8s.io/api v0.0.0\nreplace (\n\tk8s.io/api => ./staging/src/k8s.io/api\n\
                        \tk8s.io/sample-controller => ./staging/src/k8s.io/sample-controller\n\ta => b v1\n)";
        assert_eq!(Vec::from_iter(siblings(manifest)), ["k8s.io/api"]);
    }
}
