//! The etcd that an import reads from.

use std::fs::File;
use std::io::{self, Write};

use bramah_etcd::methods::{ALARM, RANGE, SNAPSHOT, STATUS};
use bramah_etcd::pb::alarm_request::AlarmAction;
use bramah_etcd::{Code, Status, pb};

use crate::cli::{ClientTls, EtcdAccess, EtcdUrl, EtcdUser, Shared};
use crate::command::helpers::etcd_connection::{Connection, is_denied, within};
use crate::output::Failure;

/// The SHA-256 that follows the bytes that etcd announces.
const SHA_BYTES: u64 = 32;

pub(super) fn user(args: &EtcdAccess) -> EtcdUser {
    EtcdUser { user: args.from_user.clone(), password_file: args.from_password_file.clone() }
}

pub(super) fn tls(args: &EtcdAccess, url: &EtcdUrl) -> ClientTls {
    ClientTls {
        ca_file: args.from_ca_file.clone(),
        cert_file: args.from_cert_file.clone(),
        cert_key_file: args.from_cert_key_file.clone(),
        server_name: None,
        https: url.https,
    }
}

pub(super) fn has_tls(args: &EtcdAccess, url: &EtcdUrl) -> bool {
    url.https || args.from_ca_file.is_some() || args.from_cert_file.is_some()
}

pub(super) async fn connect(
    shared: &Shared,
    args: &EtcdAccess,
    url: &EtcdUrl,
) -> Result<Connection, Failure> {
    let etcd =
        Connection::open("etcd", std::slice::from_ref(&url.address), &tls(args, url), shared.timeout).await?;
    etcd.signed_in(&user(args)).await
}

/// The revision of the cluster. Afterwards, this member has everything that was acknowledged.
pub(super) async fn revision(etcd: &Connection) -> Result<i64, Failure> {
    let request = pb::RangeRequest { key: "any".into(), count_only: true, ..Default::default() };
    let response = etcd.call(RANGE, &request).await.map_err(|status| refused(etcd, &status))?;
    Ok(response.header.unwrap_or_default().revision)
}

/// Raises or disarms the alarm that stops all writes, and the expiry of leases.
pub(super) async fn set_alarm(etcd: &Connection, action: AlarmAction) -> Result<(), Failure> {
    let raised = async {
        let member_id = etcd.call(STATUS, &pb::Empty {}).await?.header.unwrap_or_default().member_id;
        etcd.call(
            ALARM,
            &pb::AlarmRequest { action: action.into(), member_id, alarm: pb::AlarmType::Corrupt.into() },
        )
        .await
    };
    raised.await.map(drop).map_err(|status| refused(etcd, &status))
}

/// Takes a snapshot into a file without a name, which disappears however the command ends. `None` if the server makes none.
pub(super) async fn download(etcd: &Connection) -> Result<Option<File>, Failure> {
    // A member that lags behind, or has lost its cluster, would send what it has without a word.
    revision(etcd).await?;
    let refused = |status| refused(etcd, &status);
    let mut file = tempfile::tempfile().map_err(no_room)?;
    let mut pieces =
        within(etcd.limit, etcd.client.download(SNAPSHOT, &pb::Empty {})).await.map_err(refused)?;
    let mut expected = None;
    loop {
        let piece = match within(etcd.limit, pieces.next()).await {
            Err(status) if is_unsupported(&status) => return Ok(None),
            piece => piece.map_err(refused)?,
        };
        let Some(piece) = piece else { break };
        let length = piece.blob.len() as u64;
        let left = expected.unwrap_or(piece.remaining_bytes.saturating_add(length + SHA_BYTES));
        expected = left.checked_sub(length).filter(|_| length > 0);
        if expected.is_none() {
            break;
        }
        file.write_all(&piece.blob).map_err(no_room)?;
    }
    match expected {
        Some(0) => Ok(Some(file)),
        _ => Err(refused(Status::of(Code::DataLoss, "its snapshot does not have the announced length"))),
    }
}

/// kine says so in the text only.
pub(super) fn is_unsupported(status: &Status) -> bool {
    status.code == Code::Unimplemented || status.message.contains("not supported")
}

pub(super) fn refused(etcd: &Connection, status: &Status) -> Failure {
    let failure = etcd.failure(status);
    match is_denied(status) {
        true => failure.with_next("give a user with the root role: --from-user and --from-password-file"),
        false => failure,
    }
}

fn no_room(error: io::Error) -> Failure {
    Failure::refused(format!("cannot keep the snapshot in {}: {error}", std::env::temp_dir().display()))
        .with_next("set TMPDIR to a folder with room for etcd's database")
}
