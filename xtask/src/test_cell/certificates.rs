//! The certificates of a test cell, which are files in the folder of its suite.

use std::fs;

use anyhow::Result;

use crate::suite::setting::Setting;
use crate::suite::stores::CELL;

pub(crate) const CA: &str = "ca.pem";
pub(crate) const MEMBER: &str = "127.0.0.1.pem";
pub(crate) const USER: &str = "user.pem";

/// The name in the user's certificate.
pub(super) const PRINCIPAL: &str = "user";

/// The folder with the certificates that a cell has at its start.
pub(crate) const FIRST: &str = "old";

/// Creates a CA and its certificates in a new folder.
pub(crate) fn issue(setting: &Setting, folder: &str) -> Result<()> {
    fs::create_dir(setting.folder.join(folder))?;
    let kinds = ["authority", &format!("member --cell {CELL} 127.0.0.1"), &format!("user {PRINCIPAL}")];
    kinds.into_iter().try_for_each(|kind| setting.bramah(&format!("cert {kind} --folder {folder}")).map(drop))
}

/// Atomically replaces a file in use with the concatenation of those in `folders`.
pub(crate) fn deploy(setting: &Setting, name: &str, folders: &[&str]) -> Result<()> {
    let parts = folders.iter().map(|folder| fs::read_to_string(setting.folder.join(folder).join(name)));
    let next = setting.folder.join("next.pem");
    fs::write(&next, parts.collect::<Result<String, _>>()?)?;
    Ok(fs::rename(next, setting.folder.join(name))?)
}

/// Creates the first certificates, and returns the options of replicas that run in a subfolder. They also accept plain
/// text, because xtask has no TLS.
pub(super) fn set_up(setting: &Setting) -> Result<String> {
    issue(setting, FIRST)?;
    [CA, MEMBER, USER].into_iter().try_for_each(|file| deploy(setting, file, &[FIRST]))?;
    Ok(format!(
        "--tls-cert ../{MEMBER} --tls-ca ../{CA} --tls-member-name member.{CELL}.bramah --tls-accept-plain-text"
    ))
}
