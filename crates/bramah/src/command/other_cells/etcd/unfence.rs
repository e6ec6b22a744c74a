//! `bramah etcd unfence`: puts etcd in charge again without the cell, once the cell's replicas and locks have ended.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use bramah_etcd::moving::{Upstream, abandon, fence, is_used_by_cell};
use futures_util::future::join_all;
use serde_json::json;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::moving::members;
use super::source;
use crate::cli::{Shared, UnfenceArgs};
use crate::command::helpers::etcd_connection::{is_denied, read_secret, transport};
use crate::output::{Exit, Failure, Printer};

const CONNECT_LIMIT: Duration = Duration::from_secs(3);

/// The same as after a restore.
const LOCK_DELAY: Duration = Duration::from_secs(120);

const SIGN_IN: &str = "if etcd has a fence, give --from-user bramah-fence, and --from-password-file with the password of the fence";
const KILL_REPLICAS: &str = "kill all replicas, or run `bramah etcd switch --back` if the cell works; give --force if their machines are off, or if the cell is not in charge, as after its restore";
const FINISHED: &str =
    "the move was finished, so etcd knows neither the later writes of the cell nor its later locks";
const OUTDATED: &str = "the standby had ended, so etcd lacks all later writes of the cell";
const NO_FENCE: &str = "check the password; the user bramah-fence exists only with a fence, so if applications can use etcd, sign in as root";
const STATE_DELAY: &str =
    "restore a backup of the cell; to use etcd's old data, give the longest lease of a lock as --lock-delay";

pub(super) async fn run(shared: &Shared, args: &UnfenceArgs) -> Result<(), Failure> {
    let url = &args.source.from;
    let access = &args.source.access;
    let connection = source::connect(shared, access, url).await.map_err(|failure| {
        let is_refused =
            access.from_user.as_deref() == Some(fence::NAME) && failure.exit != Exit::Unavailable;
        if is_refused { failure.with_next(NO_FENCE) } else { failure }
    })?;
    let password = access.from_password_file.as_deref().map(read_secret).transpose()?;
    let login = access.from_user.clone().zip(password.map(|it| it.trim().to_owned()));
    let members = members(&connection, access, url).await.unwrap_or_else(|_| vec![url.address.clone()]);
    let members = members.iter().map(|it| it.trim_start_matches("https://").to_owned()).collect();
    let etcd = Upstream::new(Arc::new(transport(&source::tls(access, url))?), members, vec![login]);
    let failure = |status| match is_denied(&status) {
        true => connection.failure(&status).with_next(SIGN_IN),
        false => connection.failure(&status),
    };
    if let Some(reliance) = fence::reliance(&etcd).await.map_err(failure)? {
        check_cell_has_stopped(&etcd, &reliance.replicas, args).await?;
        lock_delay(&reliance, args)?;
    }
    // A cell that returns during the wait must grant no further lock.
    abandon(&etcd).await.map_err(failure)?;
    let recorded = fence::reliance(&etcd).await.map_err(failure)?;
    let delay = recorded.map_or(Ok(Duration::ZERO), |it| lock_delay(&it, args))?;
    if !delay.is_zero() {
        eprintln!(
            "waiting {} s, because clients may still trust the locks of the cell; give --lock-delay 0s if they have stopped",
            delay.as_secs()
        );
        sleep(delay).await;
    }
    let is_complete = fence::lift(&etcd, None, || async { Ok(()) }).await.map_err(failure)?;
    let text = match is_complete {
        true => "etcd has no fence",
        false => "etcd has no fence, but root still has its password: run `etcdctl user passwd root`",
    };
    Printer { json: shared.is_json() }.answer(text, json!({ "root_password_restored": is_complete }))
}

fn lock_delay(reliance: &fence::Reliance, args: &UnfenceArgs) -> Result<Duration, Failure> {
    match (args.lock_delay, reliance.lock_ttl) {
        (Some(chosen), _) => Ok(chosen),
        (None, fence::Reliance::UNBOUNDED) => Err(Failure::refused(FINISHED).with_next(STATE_DELAY)),
        (None, _) if reliance.is_outdated => Err(Failure::refused(OUTDATED).with_next(STATE_DELAY)),
        (None, _) => Ok(LOCK_DELAY),
    }
}

/// The checks can refute the operator's word, but cannot replace it.
async fn check_cell_has_stopped(
    etcd: &Upstream,
    replicas: &[String],
    args: &UnfenceArgs,
) -> Result<(), Failure> {
    if args.force {
        return Ok(());
    }
    let mut signs =
        Vec::from_iter(join_all(replicas.iter().map(|it| sign_of_life(it))).await.into_iter().flatten());
    if signs.is_empty()
        && is_used_by_cell(etcd, source::has_tls(&args.source.access, &args.source.from)).await
    {
        signs.push("a cell still uses this etcd".to_owned());
    }
    if !signs.is_empty() {
        let message = format!("both sides could accept writes: {}", signs.join("; "));
        return Err(Failure::refused(message).with_next(KILL_REPLICAS));
    }
    if !args.cell_has_stopped {
        let message = format!(
            "nothing listens at {}, but a replica may run behind a firewall, or may have been added while etcd was away",
            replicas.join(", ")
        );
        return Err(Failure::refused(message)
            .with_next("make sure that all replicas are killed, and give --cell-has-stopped"));
    }
    Ok(())
}

/// A replica that has ended refuses connections. If all have ended, the cell checks the fence before it serves again.
async fn sign_of_life(replica: &str) -> Option<String> {
    match timeout(CONNECT_LIMIT, TcpStream::connect(replica)).await {
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => None,
        Ok(Ok(_)) => Some(format!("the replica at {replica} still accepts connections")),
        Ok(Err(_)) | Err(_) => {
            Some(format!("the replica at {replica} cannot be reached, and may only be cut off"))
        }
    }
}
