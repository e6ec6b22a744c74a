//! What an operator should know although the replica works. The status, the log, the metrics and `bramah check` all
//! get it from here.

pub mod access;
pub mod mirror_status;
pub mod move_status;
pub mod room;
pub mod quotas;
mod spares;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bramah_cell::backup::utc_text;
use bramah_cell::{Cell, WallClock};
use bramah_wire::diagnosis::{ANONYMOUS, LOCKS, PLAIN_TEXT, REPAIR, REPLACEMENT, RETENTION};
use bramah_wire::tls::{TlsError, roots, server_config};
use bramah_wire::v1::Warning;
use parking_lot::Mutex;
use tokio::time::Instant;

use self::access::AccessSurvey;
use self::room::Room;
use crate::audit::AuditLog;
use crate::backups::{self, BackupReports};
use crate::identity::certificates::CertificateInfo;
use crate::identity::expiring::ExpiringCredentials;
use crate::identity::token_keys::TokenKeys;
use crate::reports::process::panics;
use crate::transport::encryption::PortTls;

/// Log filters and programs that read the log know this name.
const LOG_TARGET: &str = "bramah_server_front::warnings";

/// Certificates that expire soon or have expired, and files for TLS that cannot be used.
const CERTIFICATE: &str = "certificate";
/// Files with token keys that cannot be used, or the lack of any key.
const TOKEN_KEY: &str = "token_key";
/// The topic of the notices about callers whose credentials end soon. They have metrics of their own.
const CLIENT_CREDENTIAL: &str = "client_credential";
/// Another cell with the same name.
const OTHER_CELL: &str = "other_cell";
/// A thread or task that has panicked.
const PANIC: &str = "panic";
/// A data folder that was deleted while the replica ran. Whatever did that may do it again while the replica is down.
const DELETED_FOLDER: &str = "deleted_folder";
/// A vote or a usable spare that is missing, and a clone of a member.
const MEMBERS: &str = "members";
/// An audit log that cannot be written or lacks records.
const AUDIT_LOG: &str = "audit_log";

/// What warnings can be about. These names are in the status and the metrics.
pub(crate) const TOPICS: [&str; 21] = [
    PLAIN_TEXT,
    ANONYMOUS,
    CERTIFICATE,
    TOKEN_KEY,
    backups::TOPIC,
    RETENTION,
    AUDIT_LOG,
    OTHER_CELL,
    room::MEMORY,
    room::QUOTA,
    room::HISTORY,
    room::CONSUL,
    PANIC,
    REPAIR,
    DELETED_FOLDER,
    mirror_status::TOPIC,
    LOCKS,
    move_status::TOPIC,
    MEMBERS,
    REPLACEMENT,
    access::TOPIC,
];

/// How often the log repeats the warnings about connections. Backups and the audit log have messages of their own.
const LOG_EVERY: Duration = Duration::from_secs(12 * 3_600);
/// How long the status reports a repair or a replacement.
const EVENT_SHOWN_MS: u64 = 24 * 3_600_000;
/// How often the certificates are read, however often somebody asks.
pub(crate) const READ_EVERY: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default)]
pub struct Warnings {
    plain_text: Vec<String>,
    tls_files: Vec<PortTls>,
    backups: BackupReports,
    audit: Option<AuditLog>,
    read: Arc<Mutex<Option<FilesRead>>>,
    /// `None` in a simulation, which has no threads.
    pub access: Option<Arc<AccessSurvey>>,
    pub room: Room,
    pub token_keys: Arc<TokenKeys>,
    pub credentials: Arc<ExpiringCredentials>,
    /// Why this replica cannot use the etcd of a live move.
    pub etcd_trouble: Arc<Mutex<Option<String>>>,
}

/// What the files for TLS gave.
#[derive(Debug)]
struct FilesRead {
    at: Instant,
    problems: BTreeSet<String>,
    ends: Vec<(String, u64)>,
}

impl Warnings {
    /// `plain_text`: the warnings about ports in plain text. `tls_files`: those of the ports that speak TLS.
    pub fn new(
        plain_text: Vec<String>,
        tls_files: Vec<PortTls>,
        backups: BackupReports,
        audit: Option<AuditLog>,
    ) -> Self {
        Self { plain_text, tls_files, backups, audit, ..Self::default() }
    }

    /// All warnings at this time.
    pub async fn now(&self, cell: &Cell) -> Vec<Warning> {
        let mut all = self.of_process().await;
        all.extend(self.room.warnings());
        all.extend(about(backups::TOPIC, self.backups.warnings(cell)));
        if cell.leadership().borrow().here {
            all.extend(about(mirror_status::TOPIC, cell.read(mirror_status::warnings)));
            all.extend(about(LOCKS, cell.read(mirror_status::about_locks)));
            all.extend(spares::warnings(cell));
            all.extend(about(RETENTION, self.backups.retention_notice(cell)));
            let problem = cell.read(move_status::of).map(|it| it.problem).filter(|it| !it.is_empty());
            all.extend(about(move_status::TOPIC, problem));
        }
        all.extend(about(move_status::TOPIC, self.etcd_trouble.lock().clone()));
        if let Some(access) = &self.access {
            all.extend(access.warnings(cell).await);
        }
        let namesake = cell.namesake().map(|address| {
            format!(
                "the replica at {address} belongs to another cell with the same name, so clients may see two states: stop \
                 the cell that lacks the data"
            )
        });
        all.extend(about(OTHER_CELL, namesake));
        all.extend(about(MEMBERS, bramah_cell::internal::clone_warning(cell)));
        let repairs = cell.repairs();
        if repairs.count > 0 && WallClock::system().now_ms().abs_diff(repairs.last_ms) < EVENT_SHOWN_MS {
            let count = repairs.count;
            let time = utc_text(repairs.last_ms);
            let text =
                format!("repair {count} of its data folder, at {time}: {}. Check the disk", repairs.last);
            all.extend(about(REPAIR, [text]));
            let deleted = "its data folder was deleted or moved while it ran: find out by what, and then restart the replica";
            all.extend(about(DELETED_FOLDER, repairs.was_deleted.then(|| deleted.to_owned())));
        }
        all
    }

    /// The notices about the credentials of callers, at this time in seconds since 1970.
    pub(crate) fn about_credentials(&self, now: u64) -> impl Iterator<Item = Warning> {
        about(CLIENT_CREDENTIAL, self.credentials.notices(now))
    }

    async fn of_process(&self) -> Vec<Warning> {
        let mut all = self.about_connections().await;
        all.extend(about(TOKEN_KEY, self.token_keys.warnings()));
        all.extend(about(PANIC, panics::warning()));
        all.extend(about(AUDIT_LOG, self.audit.as_ref().and_then(AuditLog::problem)));
        all
    }

    async fn about_connections(&self) -> Vec<Warning> {
        let certificates = about(CERTIFICATE, self.about_certificates().await);
        about(PLAIN_TEXT, self.plain_text.clone()).chain(certificates).collect()
    }

    async fn about_certificates(&self) -> BTreeSet<String> {
        if self.tls_files.is_empty() {
            return BTreeSet::new();
        }
        if let Some(read) = &*self.read.lock()
            && read.at.elapsed() < READ_EVERY
        {
            return read.problems.clone();
        }
        let files = self.tls_files.clone();
        // Ports often have the same files.
        let read = move || (files.iter().flat_map(of_port).collect::<BTreeSet<_>>(), ends(&files));
        let (problems, ends) = tokio::task::spawn_blocking(read).await.unwrap_or_default();
        *self.read.lock() = Some(FilesRead { at: Instant::now(), problems: problems.clone(), ends });
        problems
    }

    /// The files with certificates and authorities, and when each stops working, as of the last [`Warnings::now`].
    pub fn certificate_ends(&self) -> Vec<(String, u64)> {
        self.read.lock().as_ref().map(|read| read.ends.clone()).unwrap_or_default()
    }

    /// Logs the warnings about connections now, and again and again as long as there are some to expect.
    pub async fn log(self) {
        while !(self.plain_text.is_empty() && self.tls_files.is_empty()) {
            for warning in self.about_connections().await {
                tracing::warn!(target: LOG_TARGET, "{}", warning.text);
            }
            tokio::time::sleep(LOG_EVERY).await;
        }
    }
}

fn about(topic: &str, texts: impl IntoIterator<Item = String>) -> impl Iterator<Item = Warning> {
    texts.into_iter().map(|text| Warning { about: topic.to_owned(), text })
}

/// What is wrong with the files of a port. Those that cannot be used matter most: the replica works with the previous
/// ones until they expire.
fn of_port(tls: &PortTls) -> impl Iterator<Item = String> {
    let own = try_files(tls).unwrap_or_else(|error| {
        Some(format!("the new TLS files cannot be used, and the previous certificate will expire: {error}"))
    });
    let of_authority = tls.authorities.as_deref().and_then(|file| {
        let (what, _) = newest_authority(file)?.problem(now_s())?;
        Some(format!(
            "the authority in {} {what}: add a new certificate authority to this file on all machines, \
             then renew all certificates",
            file.display()
        ))
    });
    own.into_iter().chain(of_authority)
}

/// While an authority is replaced, the file also has the old one.
fn newest_authority(file: &Path) -> Option<CertificateInfo> {
    CertificateInfo::read_all(file).ok()?.into_iter().max_by_key(|authority| authority.expires)
}

fn ends(ports: &[PortTls]) -> Vec<(String, u64)> {
    let mut ends = BTreeMap::new();
    for PortTls { certificate, authorities } in ports {
        let chain = CertificateInfo::read_all(&certificate.certificates).unwrap_or_default();
        ends.extend(chain.iter().map(|one| one.expires).min().map(|end| (&certificate.certificates, end)));
        ends.extend(authorities.as_ref().and_then(|file| Some((file, newest_authority(file)?.expires))));
    }
    ends.into_iter().map(|(file, end)| (file.display().to_string(), end)).collect()
}

fn now_s() -> u64 {
    WallClock::system().now_ms() / 1_000
}

fn try_files(tls: &PortTls) -> Result<Option<String>, TlsError> {
    server_config(&tls.certificate, None, &[])?;
    tls.authorities.as_deref().map(roots).transpose()?;
    let file = &tls.certificate.certificates;
    let now = now_s();
    // The intermediate certificates are needed, too.
    let all = CertificateInfo::read_all(file)?;
    let problems = all.iter().filter_map(|one| Some((one.is_valid(now), one.problem(now)?)));
    let worst = problems.min_by_key(|(is_valid, _)| *is_valid);
    Ok(worst.map(|(_, (what, advice))| format!("the certificate in {} {what}: {advice}", file.display())))
}

#[cfg(test)]
mod tests {
    use bramah_wire::tls::CertificateFiles;

    use super::*;
    use crate::audit::{AuditOptions, Origin};
    use crate::identity::authority::Authority;

    /// Each kind of warning has its topic, by which alerts find it.
    #[tokio::test]
    async fn warnings_say_what_they_are_about() {
        let folder = tempfile::tempdir().expect("a folder");
        let options = AuditOptions::File { path: folder.path().join("audit"), max_bytes: 1 << 20, keep: 1 };
        let origin = Origin { cell: "west".to_owned(), replica: 1 };
        let audit = AuditLog::open(&options, origin).expect("the file is opened");
        let plain_text = vec!["it is open".to_owned()];
        let warnings = Warnings::new(plain_text, Vec::new(), BackupReports::default(), Some(audit.clone()));
        let now = async || -> Vec<(String, String)> {
            warnings.of_process().await.into_iter().map(|warning| (warning.about, warning.text)).collect()
        };
        let open = ("plain_text".to_owned(), "it is open".to_owned());
        assert_eq!(now().await, std::slice::from_ref(&open));
        audit.note_lost(3);
        let all = now().await;
        assert_eq!((&all[0], all.len()), (&open, 2));
        assert!(all[1].0 == "audit_log" && all[1].1.contains("3 audit records were lost"), "{all:?}");
        assert!(all.iter().all(|(about, _)| TOPICS.contains(&about.as_str())));
    }

    /// A renewal that went wrong is noticed before the previous certificate expires.
    #[tokio::test]
    async fn files_that_cannot_be_used_are_named() {
        let (year, folder) = (Duration::from_secs(365 * 86_400), tempfile::tempdir().expect("a folder"));
        let write = |name: &str, text: &str| {
            let path = folder.path().join(name);
            std::fs::write(&path, text).expect("written");
            path
        };
        let (authority, root) = Authority::create("test", year).expect("an authority");
        let sign = |valid| authority.sign_member("west", &[], valid).expect("signed");
        let (member, other, short) = (sign(year), sign(year), sign(Duration::from_secs(600)));
        let (_, ending) = Authority::create("test", Duration::from_secs(600)).expect("an authority");
        let both = format!("{}{}", ending.certificate, root.certificate);
        let chain = format!("{}{}", member.certificate, short.certificate);
        for (certificates, key, root, expected) in [
            (&member.certificate, &member.key, &root.certificate, None),
            (&member.certificate, &other.key, &root.certificate, Some("does not belong to the certificate")),
            (&member.certificate, &member.key, &root.key, Some("no certificate in")),
            (&member.certificate, &member.key, &ending.certificate, Some("the authority in")),
            (&member.certificate, &member.key, &both, None),
            (&chain, &member.key, &root.certificate, Some("expires in 0 hours")),
        ] {
            let certificates = write("member.pem", certificates);
            let certificate = CertificateFiles { certificates, key: write("member.key", key) };
            let port = PortTls { certificate, authorities: Some(write("ca.pem", root)) };
            let warnings =
                Warnings::new(Vec::new(), vec![port.clone(), port], BackupReports::default(), None);
            let texts: Vec<String> =
                warnings.of_process().await.into_iter().map(|warning| warning.text).collect();
            assert_eq!(texts.len(), usize::from(expected.is_some()), "{texts:?}");
            assert!(expected.is_none_or(|expected| texts[0].contains(expected)), "{texts:?}");
        }
    }
}
