//! `bramah etcd follow`, `switch` and `finish`. The cell carries a switch out by itself, so these only begin it and wait.

use std::time::Duration;

use bramah_etcd::methods::{IMPORT, MEMBER_LIST};
use bramah_etcd::moving::{Order, SwitchChecks, address_of, open_streams};
use bramah_etcd::pb;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::status::{move_json, newest};
use super::{administrators, import, losses, source};
use crate::cli::{EtcdAccess, EtcdUrl, EtcdUser, Shared};
use crate::command::helpers::connect::tls_settings;
use crate::command::helpers::etcd_connection::{Connection, is_denied, transport};
use crate::numbers::{with_noun, with_separators};
use crate::output::{Exit, Failure, Printer};

/// How much longer than other calls the checks before a switch may take. They hash the whole history.
const CHECKING_LIMIT: Duration = Duration::from_secs(150);

/// How long the cell may take for a switch, or to give it up.
const SWITCH_LIMIT: Duration = Duration::from_secs(30);
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// What the fence would otherwise break.
const CHECKLIST: [&str; 4] = [
    "point etcd's clients at the cell, also the jobs that compact",
    "probe etcd with HTTP at /health, because the fence fails `etcdctl endpoint health`",
    "schedule backups of the cell, because the fence fails `etcdctl snapshot save`",
    "be ready to give jobs that defragment or back up etcd the user bramah-fence, with the password of the fence",
];

pub(super) async fn follow(shared: &Shared, url: &EtcdUrl, args: &EtcdAccess) -> Result<(), Failure> {
    let etcd = source::connect(shared, args, url).await?;
    let addresses = members(&etcd, args, url).await?;
    let printer = Printer { json: shared.is_json() };
    if let Some(moving) = newest(shared)
        .await?
        .etcd_move
        .filter(|it| it.state == "following" && it.addresses.contains(&addresses[0]))
    {
        if moving.differs {
            return Err(Failure::refused(format!(
                "the cell is linked with this etcd already, but {}",
                moving.problem
            )));
        }
        return printer.answer("the cell follows this etcd already", move_json(&moving));
    }
    let mut lost = losses::of_limits(shared, args, url).await?;
    send(shared, &EtcdUser::default(), &Order::Follow { addresses: addresses.clone() }.request()).await?;
    // The first token may have expired by now.
    let revision = import::copy(shared, &source::connect(shared, args, url).await?).await?;
    lost.extend(losses::of_protections(shared, args, url).await);
    let mut lines = vec![
        format!(
            "copied revision {}; the cell follows etcd at {}",
            with_separators(revision.unsigned_abs()),
            addresses.join(",")
        ),
        "before you run `bramah etcd switch`:".to_owned(),
    ];
    lines.extend(CHECKLIST.map(|item| format!("  - {item}")));
    lines.extend(lost.iter().map(|loss| format!("WARNING: {loss}")));
    printer.answer(
        lines.join("\n"),
        json!({ "state": "following", "addresses": addresses, "revision": revision, "losses": lost, "checklist": CHECKLIST }),
    )
}

/// The given member, and the first client URL of each other voter.
pub(super) async fn members(
    etcd: &Connection,
    args: &EtcdAccess,
    url: &EtcdUrl,
) -> Result<Vec<String>, Failure> {
    let list = etcd
        .call(MEMBER_LIST, &pb::MemberListRequest::default())
        .await
        .map_err(|status| source::refused(etcd, &status))?;
    let given = list.header.unwrap_or_default().member_id;
    let has_tls = source::has_tls(args, url);
    let first = format!("{}{}", if has_tls { "https://" } else { "" }, url.address.trim_end_matches('/'));
    let others = list.members.iter().filter(|it| it.id != given).filter_map(|it| address_of(it, has_tls));
    Ok([first].into_iter().chain(others).collect())
}

async fn send(shared: &Shared, user: &EtcdUser, order: &pb::ImportRequest) -> Result<(), Failure> {
    let cell = Connection::to_cell(shared).await?.signed_in(user).await?;
    let Err(status) = cell.with_limit(cell.limit + CHECKING_LIMIT).call(IMPORT, order).await else {
        return Ok(());
    };
    Err(match cell.failure(&status) {
        failure if is_denied(&status) => {
            failure.with_next("give the --token-file or --cert-file of a superuser, or of an administrator that the ACL `etcd` lists; with etcd's Auth, `switch` and `finish` also take --user and --password-file of a user with the role root")
        }
        failure if failure.exit == Exit::Unavailable => {
            Failure { exit: Exit::Unknown, ..failure }.with_next("repeat the command")
        }
        _ if status == bramah_etcd::keyspace::Error::OutOfOrder.into() => {
            Failure::refused("the replica runs a binary that cannot follow etcd")
                .with_next("upgrade all replicas")
        }
        failure => failure,
    })
}

/// A discarded copy refuses its clients, which would cost them their locks although etcd is in charge.
async fn check_no_clients(shared: &Shared) -> Result<(), Failure> {
    let status = newest(shared).await?;
    if status.etcd_move.is_none_or(|it| it.state != "following") {
        return Ok(());
    }
    let replicas = Vec::from_iter(status.members.into_iter().map(|it| it.client_address));
    match open_streams(&transport(&shared.tls)?, &replicas, tls_settings(&shared.tls).is_some()).await {
        0 => Ok(()),
        count => Err(Failure::refused(format!(
            "clients still use the cell, with {} of watches or keep-alives, and would lose their locks",
            with_noun(count, "stream")
        ))
        .with_next("point them at etcd, or give --force")),
    }
}

/// Returns what to tell. The move has ended by now, so a failure here is only a warning.
async fn keep_administrators(shared: &Shared, user: &EtcdUser) -> Vec<String> {
    let adding = async {
        let has_auth = newest(shared).await?.keyspace.is_some_and(|keyspace| keyspace.auth_enabled);
        if has_auth { administrators::add_after_move(shared, user).await } else { Ok(Vec::new()) }
    };
    adding.await.unwrap_or_else(|failure: Failure| {
        vec![format!(
            "WARNING: the administrators may lack the keys until `bramah acl convert`: {}",
            failure.message
        )]
    })
}

pub(super) async fn order(
    shared: &Shared,
    user: &EtcdUser,
    order: Order,
    checks: SwitchChecks,
) -> Result<(), Failure> {
    if order == (Order::Finish { discard: true, force: false }) {
        check_no_clients(shared).await?;
    }
    send(shared, user, &checks.request(&order)).await?;
    let printer = Printer { json: shared.is_json() };
    let (wanted, done) = match order {
        Order::Finish { discard: false, .. } => {
            let remarks = keep_administrators(shared, user).await;
            let lines = [&["the cell is not linked with etcd any more".to_owned()], &remarks[..]].concat();
            return printer.answer(lines.join("\n"), json!({ "state": null, "remarks": remarks }));
        }
        Order::Finish { discard: true, .. } => (
            "discarded",
            "the keyspace is empty, and closed until `bramah etcd follow` or `bramah etcd finish`",
        ),
        Order::Switch { .. } => {
            ("leading", "the cell is in charge; etcd is fenced, and kept current until `bramah etcd finish`")
        }
        Order::SwitchBack { .. } | Order::Follow { .. } => {
            ("following", "etcd is in charge, and the cell follows it")
        }
    };
    let deadline = Instant::now() + SWITCH_LIMIT;
    loop {
        let seen = newest(shared).await.map(|status| status.etcd_move.unwrap_or_default());
        match seen {
            Ok(moving) if moving.state == wanted => return printer.answer(done, move_json(&moving)),
            Ok(moving) if !moving.state.starts_with("switching") && moving.state != "returning" => {
                let why = [moving.given_up, moving.problem].into_iter().find(|it| !it.is_empty());
                return Err(Failure::refused(format!(
                    "the switch was given up: {}",
                    why.unwrap_or(moving.state)
                )));
            }
            _ if Instant::now() >= deadline => {
                let failure =
                    Failure::refused("the switch is not complete yet, and the cell goes on with it");
                return Err(Failure { exit: Exit::Unknown, ..failure }.with_next("see `bramah etcd status`"));
            }
            _ => sleep(LOOK_EVERY).await,
        }
    }
}
