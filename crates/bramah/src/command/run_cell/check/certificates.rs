//! Certificates that the settings name, and how long they are still valid.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use bramah_client::tls::member_name;
use bramah_server::{CertificateInfo, PortTls};

use super::finding::Finding;
use crate::settings::table::{Kind, SETTINGS};
use crate::settings::{Settings, Values};

const CHECK: &str = "certificates";

/// Larger files contain more than certificates.
const MAX_BYTES: u64 = 4 << 20;

const DAY: u64 = 24 * 3_600;

/// The files in the settings for TLS. Other paths are left alone, because their disks may hang.
pub(super) fn files(values: &Values) -> Vec<PathBuf> {
    let paths = SETTINGS.iter().filter(|setting| setting.kind == Kind::Path && setting.key.contains("tls"));
    let given = paths.filter_map(|setting| values.get(setting.key)).map(|given| PathBuf::from(given.value));
    let mut files: Vec<PathBuf> = given.collect();
    files.sort();
    files.dedup();
    files
}

/// Blocks.
pub(super) fn contains_certificate(path: &Path) -> bool {
    let begin = b"-----BEGIN CERTIFICATE-----";
    // A pipe could block for ever.
    let is_file = std::fs::metadata(path).is_ok_and(|found| found.is_file());
    is_file && beginning(path).is_ok_and(|text| text.windows(begin.len()).any(|part| part == begin))
}

fn beginning(path: &Path) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    File::open(path)?.take(MAX_BYTES).read_to_end(&mut text)?;
    Ok(text)
}

/// A finding for each file.
pub(super) fn findings(files: &[PathBuf]) -> Vec<Finding> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
    let judge = |file: &PathBuf| match CertificateInfo::read_all(file) {
        Ok(all) => judged(file, &all, now),
        Err(error) => Finding::fail(CHECK, error.to_string(), ""),
    };
    files.iter().map(judge).collect()
}

/// Why other replicas or clients would refuse the certificates of this replica. Blocks.
pub(super) fn refusals(settings: &Settings) -> Vec<Finding> {
    let options = &settings.options;
    let mut findings = Vec::new();
    let name = options.member_name.clone().unwrap_or_else(|| member_name(&settings.cell));
    if let Some(PortTls { certificate, authorities: Some(authorities) }) = &options.peers_tls
        && let Err(error) = certificate.check_as_member(authorities, &name)
    {
        let found = format!("other replicas with these settings refuse this one: {error}");
        findings.push(Finding::fail(CHECK, found, "`bramah cert member` creates a suitable certificate"));
    }
    // Only a warning, because clients may use another address, or be told which name to expect.
    if let Some(tls) = &options.clients_tls
        && let Some(own) = settings.members.iter().find(|member| member.id == settings.replica)
        && let Err(error) = tls.certificate.check_for_address(&own.clients)
    {
        let found = format!("clients that connect to {} refuse this replica: {error}", own.clients);
        findings.push(Finding::warn(CHECK, found, "issue a certificate that also names this host"));
    }
    findings
}

/// Each certificate in a file is needed, so the worst one counts. The words are those of the replica's warnings.
fn judged(file: &Path, all: &[CertificateInfo], now: u64) -> Finding {
    let problems = all.iter().filter_map(|one| Some((one.is_valid(now), one.problem(now)?)));
    let found = |what: &str| format!("the certificate in {} {what}", file.display());
    match problems.min_by_key(|(is_valid, _)| *is_valid) {
        Some((true, (what, advice))) => Finding::warn(CHECK, found(&what), advice),
        Some((false, (what, advice))) => Finding::fail(CHECK, found(&what), advice),
        None => {
            let end = all.iter().map(|one| one.expires).min().unwrap_or(u64::MAX);
            Finding::pass(CHECK, found(&format!("is valid for {} more days", end.saturating_sub(now) / DAY)))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bramah_server::Authority;

    use super::super::finding::Verdict::{Fail, Pass, Warn};
    use super::*;

    #[test]
    fn only_the_files_for_tls_are_opened() {
        let given = crate::settings::file::parse("data = 'd'\n[tls]\nca = 'ca.pem'", "test").expect("TOML");
        let mut values = Values::default();
        values.override_with(given).expect("paths");
        assert_eq!(files(&values), [Path::new("ca.pem")]);
    }

    #[test]
    fn a_certificate_is_renewed_before_its_end() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("ca.pem");
        let (_, signed) = Authority::create("test", Duration::from_secs(100 * DAY)).expect("an authority");
        std::fs::write(&file, &signed.key).expect("it is written");
        assert!(!contains_certificate(&file), "it is a key");
        std::fs::write(&file, &signed.certificate).expect("it is written");
        assert!(contains_certificate(&file));
        let all = CertificateInfo::read_all(&file).expect("a certificate");
        let (begin, end) = (all[0].begins, all[0].expires);
        let judged = |now| judged(&file, &all, now).verdict;
        assert_eq!([judged(begin - 1), judged(begin), judged(end - 15 * DAY)], [Fail, Pass, Pass]);
        assert_eq!([judged(end - 13 * DAY), judged(end - 1), judged(end)], [Warn, Warn, Fail]);
    }
}
