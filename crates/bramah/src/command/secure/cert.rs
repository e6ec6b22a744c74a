//! `bramah cert`: creates an authority for a cell, and the certificates that it signs, without asking the cell.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bramah_server::{Authority, AuthorityError, CertificateInfo, SignedCertificate};
use serde_json::json;

use crate::cli::{CertCommand, Shared, Signing};
use crate::command::helpers::new_file;
use crate::command::helpers::new_file::{PUBLIC, SECRET};
use crate::command::secure::token::tell_end;
use crate::input;
use crate::output::{Failure, Printer};

/// The files of an authority.
pub(crate) const AUTHORITY: &str = "ca.pem";
pub(crate) const AUTHORITY_KEY: &str = "ca.key";
/// Beside the authority of `bramah init`: what it has chosen for the cell.
pub(crate) const PLAN: &str = "cell.json";
/// An authority outlives the certificates that it signs: replacing it takes a change at all replicas and clients.
const AUTHORITY_VALID: Duration = Duration::from_secs(10 * 365 * 86_400);
pub(crate) const DAY: Duration = Duration::from_secs(86_400);

/// Runs the command.
pub fn run(shared: &Shared, command: CertCommand) -> Result<(), Failure> {
    let printer = Printer { json: shared.is_json() };
    match command {
        CertCommand::Authority { folder } => {
            let file = create_authority(&folder)?;
            let text = format!(
                "created the authority {}; keep {AUTHORITY_KEY} (in the same folder) secret, because it signs certificates",
                file.display()
            );
            created(
                shared,
                &file,
                text,
                json!({ "ca_file": file, "ca_key_file": folder.join(AUTHORITY_KEY) }),
            )
        }
        CertCommand::Member { cell, hosts, signing } => {
            let authority = authority(&signing.folder)?;
            let kept = further_names(&signing, &cell, &hosts);
            let hosts = [&hosts[..], &kept].concat();
            let signed = authority.sign_member(&cell, &hosts, signing.valid)?;
            let file = write(&signing, &hosts[0], &signed)?;
            let mut text = format!("created {}; set it as tls.cert on the replica", file.display());
            if !kept.is_empty() {
                text += &format!("\nit is still valid for {} too", kept.join(", "));
            }
            created(
                shared,
                &file,
                text + &shortened(&authority, &signing),
                json!({ "cert_file": file, "cell": cell, "hosts": hosts }),
            )
        }
        CertCommand::User { principal, signing } => {
            let authority = authority(&signing.folder)?;
            let signed = authority.sign_user(&principal, signing.valid)?;
            let file = write(&signing, &principal, &signed)?;
            let text = format!("created {0}; use it with --cert-file {0}", file.display());
            created(
                shared,
                &file,
                text + &shortened(&authority, &signing),
                json!({ "cert_file": file, "principal": principal }),
            )
        }
        CertCommand::Show { file } => {
            let info = CertificateInfo::read(&file).map_err(|error| Failure::usage(error.to_string()))?;
            printer.answer(describe(&info), as_json(&info))
        }
    }
}

/// The names that `bramah init` has given to all replicas of the cell, which a renewal must not lose.
fn further_names(signing: &Signing, cell: &str, hosts: &[String]) -> Vec<String> {
    let text = std::fs::read(signing.folder.join(PLAN)).ok().and_then(|bytes| input::text(&bytes).ok());
    let plan: serde_json::Value = serde_json::from_str(&text.unwrap_or_default()).unwrap_or_default();
    let names = plan["cert_names"].as_array().filter(|_| plan["name"] == cell).into_iter().flatten();
    names.filter_map(|name| Some(name.as_str()?.to_owned())).filter(|name| !hosts.contains(name)).collect()
}

/// Reports a new certificate with its end.
fn created(shared: &Shared, file: &Path, text: String, mut answer: serde_json::Value) -> Result<(), Failure> {
    let expires = CertificateInfo::read(file).map_err(|error| Failure::refused(error.to_string()))?.expires;
    answer["expires"] = json!(expires);
    Printer { json: shared.is_json() }.answer(text, answer)?;
    tell_end(shared, "the certificate", Some(expires));
    Ok(())
}

/// A further line if the certificate ends with its authority, and so earlier than was asked for.
fn shortened(authority: &Authority, signing: &Signing) -> String {
    match authority.expires().duration_since(SystemTime::now()).unwrap_or_default() {
        left if left >= signing.valid => String::new(),
        left => format!(
            "\nit expires with its authority, in {} days; create a new authority before then",
            left.as_secs() / DAY.as_secs()
        ),
    }
}

fn describe(info: &CertificateInfo) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
    let end = match info.expires.checked_sub(now) {
        Some(left) => format!("expires in {} days", left / DAY.as_secs()),
        None => format!("expired {} days ago", (now - info.expires) / DAY.as_secs()),
    };
    let kind = if info.is_authority { "authority " } else { "" };
    let names = info.alternative_names.join(", ");
    let names = if names.is_empty() { names } else { format!("; for {names}") };
    format!("{kind}{}{names}; {end}", info.common_name)
}

fn as_json(info: &CertificateInfo) -> serde_json::Value {
    json!({
        "common_name": info.common_name,
        "alternative_names": info.alternative_names,
        "expires": info.expires,
        "authority": info.is_authority,
    })
}

/// Creates an authority in this folder, and returns the file with its certificate.
pub(crate) fn create_authority(folder: &Path) -> Result<PathBuf, Failure> {
    let file = folder.join(AUTHORITY);
    let key = folder.join(AUTHORITY_KEY);
    let (_, signed) = Authority::create("Bramah authority", AUTHORITY_VALID)?;
    std::fs::create_dir_all(folder).map_err(|error| cannot_write(folder, &error))?;
    for (path, text, mode) in [(&key, &signed.key, SECRET), (&file, &signed.certificate, PUBLIC)] {
        // An authority is never overwritten: everything that it has signed would be worthless.
        new_file::create(path, mode, text).map_err(|error| cannot_write(path, &error))?;
    }
    Ok(file)
}

pub(crate) fn authority(folder: &Path) -> Result<Authority, Failure> {
    let read = Authority::read(&folder.join(AUTHORITY), &folder.join(AUTHORITY_KEY));
    read.map_err(|error| {
        Failure::usage(error.to_string())
            .with_next("create an authority with `bramah cert authority`, or name its folder with --folder")
    })
}

fn write(signing: &Signing, name: &str, signed: &SignedCertificate) -> Result<PathBuf, Failure> {
    let file = signing.file.clone().unwrap_or_else(|| {
        // A name may contain slashes.
        signing.folder.join(format!("{}.pem", name.replace('/', "_")))
    });
    replace(&file, signed).map_err(|error| cannot_write(&file, &error))?;
    Ok(file)
}

/// Writes certificate and key into one file.
fn replace(file: &Path, signed: &SignedCertificate) -> io::Result<()> {
    new_file::replace_secret(file, [&*signed.certificate, &signed.key].concat())
}

pub(crate) fn cannot_write(path: &Path, error: &io::Error) -> Failure {
    Failure::usage(format!("cannot create {}: {error}", path.display()))
}

impl From<AuthorityError> for Failure {
    fn from(error: AuthorityError) -> Self {
        Failure::usage(error.to_string())
    }
}

/// The files with which a cell on this machine speaks TLS.
#[derive(Clone, Debug)]
pub struct LocalFiles {
    /// The certificate of the authority.
    pub authority: PathBuf,
    /// The certificate of all replicas, with its key.
    pub member: PathBuf,
}

impl LocalFiles {
    /// Creates what is missing in `folder`, and a new certificate for the replicas.
    pub fn create(folder: &Path, cell: &str) -> Result<Self, Failure> {
        let authority_file = folder.join(AUTHORITY);
        let member = folder.join("member.pem");
        if !authority_file.exists() {
            create_authority(folder)?;
        }
        let signed = authority(folder)?.sign_member(cell, &[], 365 * DAY)?;
        replace(&member, &signed).map_err(|error| cannot_write(&member, &error))?;
        Ok(Self { authority: authority_file, member })
    }
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    use super::*;

    #[test]
    fn a_renewed_certificate_can_be_read_by_those_who_read_the_previous_one() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("a.pem");
        let (authority, _) = Authority::create("test", DAY).expect("an authority");
        let signed = authority.sign_user("ann", DAY).expect("signed");
        let mode = || std::fs::metadata(&file).expect("it exists").mode() & 0o777;
        replace(&file, &signed).expect("written");
        assert_eq!(mode(), 0o600);
        for (previous, expected) in [(0o640, 0o640), (0o644, 0o640), (0o600, 0o600)] {
            std::fs::set_permissions(&file, Permissions::from_mode(previous)).expect("it is mine");
            replace(&file, &signed).expect("written");
            assert_eq!(mode(), expected, "after {previous:o}");
        }
    }
}
