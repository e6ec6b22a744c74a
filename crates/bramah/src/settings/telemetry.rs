//! The settings for what a replica tells about its work, besides its log.

use std::path::PathBuf;

use bramah_server::{AuditOptions, ServerOptions, TraceOptions};

use super::source::{SettingError, Values, describe};
use super::value;

/// The smallest size of a full audit file: smaller ones would be renamed all the time.
const MIN_AUDIT_BYTES: u64 = 1 << 20;

/// The most full audit files. Each new one renames all of them.
const MAX_AUDIT_FILES: u64 = 1_000;

/// Parses and checks these settings, and adds them to the others.
pub(super) fn add_to(options: &mut ServerOptions, values: &Values) -> Result<(), SettingError> {
    options.audit = audit(values)?;
    options.traces = traces(values)?;
    Ok(())
}

fn audit(values: &Values) -> Result<Option<AuditOptions>, SettingError> {
    let max_bytes = values.parse("audit.file_bytes", value::bytes)?;
    if max_bytes < MIN_AUDIT_BYTES {
        let why = format!("{max_bytes} bytes is too small for an audit log file; it must be at least 1MiB");
        return Err(describe(&values.require("audit.file_bytes")?, &why));
    }
    let keep = values.parse("audit.keep_files", value::number)?;
    if !(1..=MAX_AUDIT_FILES).contains(&keep) {
        let why = format!("cannot keep {keep} rotated files; it must be from 1 to {MAX_AUDIT_FILES}");
        return Err(describe(&values.require("audit.keep_files")?, &why));
    }
    Ok(values.get("audit.file").map(|given| match given.value.as_str() {
        "-" => AuditOptions::StandardOutput,
        path => AuditOptions::File { path: PathBuf::from(path), max_bytes, keep: keep as u32 },
    }))
}

fn traces(values: &Values) -> Result<Option<TraceOptions>, SettingError> {
    let one_in = values.get("traces.one_in").map(|_| values.parse("traces.one_in", value::number));
    let one_in = one_in.transpose()?;
    Ok(values.get("traces.endpoint").map(|given| TraceOptions { endpoint: given.value, one_in }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::file;

    fn of(text: &str) -> Result<ServerOptions, SettingError> {
        let mut values = Values::default();
        values.override_with(file::parse(text, "test").expect("TOML")).expect("values of their kinds");
        let mut options = ServerOptions::default();
        add_to(&mut options, &values).map(|()| options)
    }

    #[test]
    fn the_audit_log_is_off_until_it_has_a_place() {
        assert_eq!(of("[audit]\nkeep_files = 3").expect("valid").audit, None);
        let audit = of("[audit]\nfile = \"-\"").expect("valid").audit;
        assert_eq!(audit, Some(AuditOptions::StandardOutput));
        let audit = of("[audit]\nfile = \"/var/log/a\"\nfile_bytes = \"2MiB\"").expect("valid").audit;
        let path = PathBuf::from("/var/log/a");
        assert_eq!(audit, Some(AuditOptions::File { path, max_bytes: 2 << 20, keep: 8 }));
    }

    #[test]
    fn traces_are_off_until_there_is_a_collector() {
        assert_eq!(of("[traces]\none_in = 5").expect("valid").traces, None);
        let traces = of("[traces]\nendpoint = \"localhost:4317\"").expect("valid").traces;
        assert_eq!(traces, Some(TraceOptions { endpoint: "localhost:4317".to_owned(), one_in: None }));
        let traces = of("traces.endpoint = \"[::1]:4317\"\ntraces.one_in = 1000").expect("valid").traces;
        assert_eq!(traces.and_then(|traces| traces.one_in), Some(1_000));
    }

    #[test]
    fn sizes_that_cannot_work_are_refused_with_those_that_do() {
        for (text, advice) in
            [("[audit]\nfile_bytes = 5", "at least 1MiB"), ("[audit]\nkeep_files = 2000", "from 1 to 1000")]
        {
            let error = of(text).expect_err("it is refused").to_string();
            assert!(error.contains(advice) && error.contains("`audit."), "{error}");
        }
    }
}
