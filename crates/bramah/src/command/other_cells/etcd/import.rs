//! `bramah etcd import`: fills an unused keyspace from a snapshot of etcd.

use std::fs::File;

use bramah_etcd::Status;
use bramah_etcd::keyspace::{Error, ImportStep, ROOT, Record, Totals, User};
use bramah_etcd::methods::IMPORT;
use bramah_etcd::pb::alarm_request::AlarmAction;
use bramah_etcd::snapshot::{self, Batches, Reader, import_request};
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};

use super::comparison::Comparison;
use super::{administrators, losses, paged, source};
use crate::cli::{ImportArgs, Shared};
use crate::command::helpers::etcd_connection::{Connection, is_denied};
use crate::numbers::{with_noun, with_separators};
use crate::output::{Exit, Failure, Printer};

/// How many records of each kind were imported.
#[derive(Default)]
struct Counts {
    versions: u64,
    leases: u64,
    users: u64,
    roles: u64,
    /// What was done for the administrators of the cell.
    remarks: Vec<String>,
}

/// What an import reads.
enum Contents {
    Snapshot(Box<Reader<File>>),
    Pages(std::vec::IntoIter<Record>, Totals),
}

impl Contents {
    fn of_file(file: File, name: &str) -> Result<Contents, Failure> {
        Ok(Contents::Snapshot(Box::new(Reader::open(file).map_err(|error| unreadable(name, &error))?)))
    }

    fn totals(&self) -> Totals {
        match self {
            Contents::Snapshot(reader) => reader.totals(),
            Contents::Pages(_, totals) => *totals,
        }
    }

    /// Why `HashKV` must differ.
    fn incomparable(&self) -> Option<&'static str> {
        match self {
            Contents::Snapshot(reader) => {
                reader.was_bumped().then_some("etcd's hash also covers the marker left by --bump-revision")
            }
            Contents::Pages(..) => Some("the source makes no snapshots, so only its present keys were read"),
        }
    }
}

impl Iterator for Contents {
    type Item = Result<Record, snapshot::Error>;

    fn next(&mut self) -> Option<Self::Item> {
        match self {
            Contents::Snapshot(reader) => reader.next(),
            Contents::Pages(records, _) => records.next().map(Ok),
        }
    }
}

/// One attempt to fill the keyspace.
struct Import {
    cell: Connection,
    id: u64,
    /// Those who get a user with the role `root`, unless etcd has one of their name.
    administrators: Vec<String>,
}

pub(super) async fn run(shared: &Shared, args: &ImportArgs) -> Result<(), Failure> {
    let Some(url) = args.from.as_ref().filter(|_| args.fence) else { return import(shared, args).await };
    let etcd = source::connect(shared, &args.access, url).await?;
    Import::begin(shared).await?.send(ImportStep::Abandon).await?;
    source::set_alarm(&etcd, AlarmAction::Activate).await?;
    eprintln!(
        "etcd refuses writes now, until `etcdctl alarm disarm`. It still answers reads, so stop it after the import."
    );
    import(shared, args).await
}

/// Fills the keyspace from a running etcd, and returns the revision.
pub(super) async fn copy(shared: &Shared, etcd: &Connection) -> Result<i64, Failure> {
    let name = "the snapshot of etcd";
    let file = source::download(etcd)
        .await?
        .ok_or_else(|| Failure::refused("a live move needs a snapshot, and the source makes none"))?;
    let mut reader = Contents::of_file(file, name)?;
    Import::begin(shared).await?.complete(shared, &mut reader, name).await?;
    Ok(reader.totals().revision)
}

async fn import(shared: &Shared, args: &ImportArgs) -> Result<(), Failure> {
    let mut lost = Vec::new();
    let (mut reader, name) = match (&args.from, &args.file) {
        (Some(url), _) => {
            let etcd = source::connect(shared, &args.access, url).await?;
            lost = losses::of_limits(shared, &args.access, url).await?;
            // A cell that would refuse the import says so before etcd has sent gigabytes.
            let trial = Import::begin(shared).await?;
            trial.send(ImportStep::Abandon).await?;
            let name = format!("the snapshot from {}", url.address);
            match source::download(&etcd).await? {
                Some(file) => (Contents::of_file(file, &name)?, name),
                None => {
                    let (records, totals) = paged::read(&etcd).await?;
                    (Contents::Pages(records.into_iter(), totals), format!("the keys from {}", url.address))
                }
            }
        }
        (None, Some(path)) => {
            let name = path.display().to_string();
            (
                Contents::of_file(
                    File::open(path).map_err(|error| unreadable(&name, &error.into()))?,
                    &name,
                )?,
                name,
            )
        }
        (None, None) => return Err(Failure::usage("give --from or --file")),
    };
    let administrators = if reader.totals().auth_is_enabled {
        administrators::needing_users(shared).await?
    } else {
        Vec::new()
    };
    let counts = Import { administrators, ..Import::begin(shared).await? }
        .complete(shared, &mut reader, &name)
        .await?;
    let totals = reader.totals();
    let compared = Comparison::make(shared, args, totals.revision, reader.incomparable());
    let comparison = tokio::select! {
        comparison = compared => comparison,
        () = interrupted() => return Err(Failure::refused("the import is complete, but was not compared with etcd")),
    };
    if let Some(url) = &args.from {
        lost.extend(losses::of_protections(shared, &args.access, url).await);
    }
    report(shared, &counts, totals, &comparison, &lost)
}

impl Import {
    async fn begin(shared: &Shared) -> Result<Import, Failure> {
        let import = Import {
            cell: Connection::to_cell(shared).await?,
            id: rand::random(),
            administrators: Vec::new(),
        };
        import.send(ImportStep::Begin).await.map(|()| import)
    }

    /// Sends all records and opens the keyspace, or leaves it empty.
    async fn complete(self, shared: &Shared, reader: &mut Contents, name: &str) -> Result<Counts, Failure> {
        let added = tokio::select! {
            added = self.add(reader, name) => added,
            () = interrupted() => Err(Failure::refused("the import was interrupted")),
        };
        let counts = match added {
            Ok(counts) => counts,
            Err(failure) => return Err(self.abandon(shared, failure).await),
        };
        match self.send(ImportStep::Finish(reader.totals())).await {
            Ok(()) => Ok(counts),
            Err(failure) if failure.exit == Exit::Unavailable => {
                Err(Failure { exit: Exit::Unknown, ..failure }
                    .with_next("the import may be complete: see `bramah etcd status`"))
            }
            Err(failure) => Err(self.abandon(shared, failure).await),
        }
    }

    async fn add(&self, reader: &mut Contents, name: &str) -> Result<Counts, Failure> {
        let mut counts = Counts::default();
        let mut missing = self.administrators.clone();
        for batch in Batches::up_to(losses::MAX_REQUEST_BYTES, reader) {
            let batch = batch.map_err(|error| unreadable(name, &error))?;
            for record in &batch {
                match record {
                    Record::Version(_) => counts.versions += 1,
                    Record::Lease { .. } => counts.leases += 1,
                    Record::User(name, user) => {
                        counts.users += 1;
                        if missing.extract_if(.., |it| it == name).count() > 0 && !user.has_role(ROOT) {
                            counts.remarks.push(administrators::left_out(name));
                        }
                    }
                    Record::Role(..) => counts.roles += 1,
                }
            }
            self.send(ImportStep::Add(batch)).await?;
        }
        for name in missing {
            counts.remarks.push(administrators::added(&name));
            let user = User { roles: vec![ROOT.to_owned()], ..User::default() };
            self.send(ImportStep::Add(vec![Record::User(name, user)])).await?;
        }
        Ok(counts)
    }

    /// Empties the keyspace, and adds that to the reason.
    async fn abandon(&self, shared: &Shared, mut reason: Failure) -> Failure {
        let request = import_request(self.id, &ImportStep::Abandon);
        // The reason may be that the replica is gone.
        let is_empty = match Connection::to_cell(shared).await {
            Ok(cell) => cell
                .call(IMPORT, &request)
                .await
                .err()
                .is_none_or(|status| is(&status, Error::ImportAbandoned)),
            Err(_) => false,
        };
        reason.message += match is_empty {
            true => "; nothing was imported",
            false => "; the cell discards the partial import after 30 s",
        };
        reason
    }

    async fn send(&self, step: ImportStep) -> Result<(), Failure> {
        let Err(status) = self.cell.call(IMPORT, &import_request(self.id, &step)).await else {
            return Ok(());
        };
        let failure = self.cell.failure(&status);
        Err(match () {
            () if is(&status, Error::NoSpace) => {
                Failure::refused("the data exceeds the keyspace quota").with_next(
                    "compact etcd first, give the replicas more memory, or raise a quota of / with `bramah quota set / --bytes SIZE`; `bramah etcd status` shows it",
                )
            }
            () if is(&status, Error::TooLarge) || status.message.contains("larger than max") => {
                Failure::refused("etcd has a value that exceeds this cell's maximum request size")
                    .with_next("set `etcd.max_request_bytes` on all replicas to etcd's --max-request-bytes")
            }
            () if is(&status, Error::UserEmpty) && step == ImportStep::Begin => {
                self.cell.failure(&Error::NotEmpty.into())
            }
            () if is_denied(&status) => failure.with_next(
                "give the --token-file or --cert-file of an administrator, of a superuser, or of a member of the ACL `etcd`",
            ),
            () => failure,
        })
    }
}

fn is(status: &Status, error: Error) -> bool {
    *status == error.into()
}

/// Completes when somebody asks this process to end.
async fn interrupted() {
    match signal(SignalKind::interrupt()).and_then(|first| Ok((first, signal(SignalKind::terminate())?))) {
        Ok((mut interrupt, mut terminate)) => tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        },
        Err(_) => std::future::pending().await,
    }
}

fn unreadable(name: &str, error: &snapshot::Error) -> Failure {
    let failure = Failure::refused(format!("cannot import {name}: {error}"));
    match error {
        snapshot::Error::TooLarge { .. } => {
            failure.with_next("delete or shorten it in etcd, and compact etcd to remove it from the history")
        }
        _ => failure,
    }
}

fn report(
    shared: &Shared,
    counts: &Counts,
    totals: Totals,
    comparison: &Comparison,
    lost: &[String],
) -> Result<(), Failure> {
    let revision = |revision: i64| with_separators(revision.unsigned_abs());
    let mut lines = vec![format!(
        "imported revision {}: {} of keys, {}, {}, {}; Auth is {}",
        revision(totals.revision),
        with_noun(counts.versions, "version"),
        with_noun(counts.leases, "lease"),
        with_noun(counts.users, "user"),
        with_noun(counts.roles, "role"),
        if totals.auth_is_enabled { "enabled" } else { "disabled" },
    )];
    lines.push(match (&comparison.hash, &comparison.etcd_hash) {
        (Ok(ours), Ok(theirs)) if ours == theirs => format!("HashKV is {ours} on both sides"),
        (Ok(ours), Ok(theirs)) => format!("HashKV DIFFERS: {ours} in the cell, {theirs} in etcd"),
        (Ok(ours), Err(why)) => format!("HashKV is {ours} in the cell, and was not compared: {why}"),
        (Err(why), _) => format!("HashKV was not compared: {why}"),
    });
    lines.extend(comparison.etcd_revision.as_ref().map(|now| match now {
        Ok(now) if *now == totals.revision => "no key in etcd has changed since the snapshot".to_owned(),
        Ok(now) => format!(
            "WARNING: etcd was written to after the snapshot, and is at revision {}. The cell lacks these writes: stop \
             etcd's clients, and import into a new cell",
            revision(*now)
        ),
        Err(why) => format!("WARNING: it is unknown whether etcd was written to after the snapshot: {why}"),
    }));
    lines.extend(counts.remarks.iter().cloned());
    lines.extend(lost.iter().map(|loss| format!("WARNING: {loss}")));
    let etcd_revision = comparison.etcd_revision.clone().and_then(Result::ok);
    let value = json!({
        "revision": totals.revision,
        "compacted": totals.compacted.max(0),
        "versions": counts.versions,
        "leases": counts.leases,
        "users": counts.users,
        "roles": counts.roles,
        "auth_enabled": totals.auth_is_enabled,
        "hash": comparison.hash.as_ref().ok(),
        "etcd_hash": comparison.etcd_hash.as_ref().ok(),
        "hashes_equal": comparison.is_equal(),
        "not_compared": comparison.hash.as_ref().err().or(comparison.etcd_hash.as_ref().err()),
        "etcd_revision": etcd_revision,
        "losses": lost,
        "remarks": counts.remarks,
        "written_since": etcd_revision.map(|now| now != totals.revision),
    });
    Printer { json: shared.is_json() }.answer(lines.join("\n"), value)?;
    match comparison.is_equal() {
        Some(false) => Err(Failure::refused("the cell and etcd have different histories").with_next(
            "do not use this cell; compare etcd's members with `etcdctl endpoint hashkv --cluster`",
        )),
        _ => Ok(()),
    }
}
