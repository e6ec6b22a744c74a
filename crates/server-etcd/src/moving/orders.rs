//! Checks what an operator asks for, and begins it. The leader does the rest.

use std::time::Duration;

use bramah_etcd::Status;
use bramah_etcd::methods::{ALARM, MEMBER_LIST, USER_LIST};
use bramah_etcd::moving::{
    CellUser, Order, SwitchChecks, advertised, direct_clients, direct_clients_at, fence,
};
use bramah_etcd::pb;
use bramah_machine::State;
use bramah_machine::internal::LAPSE_VERSION;
use bramah_machine::internal::moving::{Link, MoveStep, Phase};
use bramah_machine::keyspace::ROOT;
use bramah_server_front::LOOK_EVERY;
use bramah_server_front::etcd::CALL_LIMIT;
use bramah_server_front::reports::warnings::move_status;
use tokio::time::{Instant, sleep, timeout};

use super::burst::expected_rate;
use super::credentials::{is_agreed, require_root};
use super::finish::wrong_state;
use super::members::check_addresses;
use super::record::{OVERTAKEN, refusal};
use crate::audit::report_order;
use crate::linked::Connections;
use crate::service::{Etcd, Handler};

/// Calls wait during a switch until the other side has all revisions. The copy may lack this many before.
const COPY_LAG: i64 = 1_000;

/// The standby must catch up within this time, or lack only a few revisions.
const STANDBY_LAG: (Duration, i64) = (Duration::from_secs(1), 20);

const NOT_AN_ADMINISTRATOR: Status = Status::of(
    bramah_etcd::Code::PermissionDenied,
    "etcdserver: a move needs the right to change the ACL of /",
);

impl Handler {
    /// The caller administers the keyspace.
    pub(crate) async fn obey(&self, order: Order, checks: SwitchChecks) -> Result<pb::Done, Status> {
        let etcd = &self.etcd;
        etcd.barrier().await?;
        // The replicas act with credentials of their own.
        self.permit_administering_tree().map_err(|_| NOT_AN_ADMINISTRATOR)?;
        if self.cell().read(State::version) < LAPSE_VERSION {
            return Err(refusal(
                "a live move needs cell version 6: upgrade all replicas, and remove `hold_version`; a new cell has it after some seconds",
            ));
        }
        let link = || {
            etcd.link().ok_or_else(|| {
                refusal("the cell is not linked with an etcd; begin with `bramah etcd follow`")
            })
        };
        let operation = match order {
            Order::Follow { addresses } => etcd.begin_move(addresses).await.map(|()| "etcd_follow"),
            Order::Switch { force, no_root_certificate, bcrypt_cost } => etcd
                .switch(&*link()?, force, no_root_certificate, bcrypt_cost, checks)
                .await
                .map(|()| "etcd_switch"),
            Order::SwitchBack { bcrypt_cost } => {
                etcd.switch_back(&*link()?, bcrypt_cost).await.map(|()| "etcd_switch_back")
            }
            Order::Finish { discard, force } => {
                etcd.finish(etcd.link().as_deref(), discard, force).await.map(|()| "etcd_finish")
            }
        };
        report_order(&etcd.front.observer, &self.caller, operation?);
        etcd.barrier().await?;
        Ok(pb::Done { header: Some(etcd.current_header()) })
    }
}

/// Other clients may use other URLs than the cell.
async fn may_accept_certificates(etcd: &Connections) -> Result<bool, Status> {
    let members = etcd.outside.call(MEMBER_LIST, &pb::MemberListRequest::default()).await?.members;
    Ok(etcd.has_tls || members.iter().flat_map(|it| &it.client_ur_ls).any(|url| url.starts_with("https://")))
}

impl Etcd {
    async fn begin_move(&self, addresses: Vec<String>) -> Result<(), Status> {
        check_addresses(&addresses)?;
        let id = rand::random();
        let secret = Some(rand::random());
        let etcd = self.linked.fresh(id, addresses.clone(), secret).await?;
        let unusable = |status: Status| match status.code {
            bramah_etcd::Code::Unimplemented => {
                refusal("the source has no Auth, which the fence needs; use `bramah etcd import`")
            }
            _ => refusal(format_args!(
                "the replica cannot use etcd as root: {status}; see the folder _etcd of `mirror_credentials`"
            )),
        };
        let users = etcd.outside.call(USER_LIST, &pb::Empty {}).await.map_err(unusable)?.users;
        let (cluster, advertised) = advertised(&etcd.outside, etcd.has_tls).await?;
        if !advertised.is_empty() {
            check_addresses(&advertised)?;
        }
        let has = |name| users.iter().any(|user| user == name);
        let obstacle = if self
            .reliance()
            .replicas
            .iter()
            .any(|it| it == addresses[0].trim_start_matches("https://"))
        {
            "these are the addresses of the cell itself"
        } else if has(fence::NAME) || fence::reliance(&etcd.outside).await?.is_some() {
            "etcd has the fence of another move; lift it with `bramah etcd unfence`"
        } else if users.iter().any(|user| CellUser::move_of(user).is_some()) {
            "another cell has switched from this etcd, or this one before a restore; run `bramah etcd finish --discard` there, or `bramah etcd unfence` if it is gone"
        } else if !etcd.outside.call(ALARM, &pb::AlarmRequest::default()).await?.alarms.is_empty() {
            "etcd has an alarm; see `etcdctl alarm list`"
        } else {
            etcd.outside.probe_all().await.map_err(|status| refusal(format_args!(
                "the replica {status}; it must reach every member, so start or remove that one, or correct its --advertise-client-urls"
            )))?;
            if has(ROOT) {
                require_root(&etcd).await?;
            }
            return self.take_step(id, MoveStep::Begin { addresses, advertised, cluster, secret }).await;
        };
        Err(refusal(obstacle))
    }

    async fn switch(
        &self,
        link: &Link,
        force: bool,
        no_root_certificate: bool,
        bcrypt_cost: Option<u32>,
        checks: SwitchChecks,
    ) -> Result<(), Status> {
        match link.phase {
            Phase::Following => {}
            Phase::Preparing | Phase::Switching | Phase::Leading | Phase::Returning => return Ok(()),
            _ => return Err(wrong_state(link)),
        }
        if let left @ 1.. = self.front.cell.read(|state| state.lease_wait_within(b"")).div_ceil(1_000) {
            return Err(refusal(format_args!(
                "the cell was restored, and would grant no lock for {left} s; switch after that"
            )));
        }
        // A new member may have direct clients.
        self.update_members().await?;
        self.barrier().await?;
        let etcd = self.reread_connections().await?;
        let auth = self.linked_keyspace()?.1.auth().clone();
        etcd.for_fence()?;
        let changed = fence::compare_auth(&etcd.outside, &auth, link.auth_revision).await?;
        if changed == fence::Changed::UsersOrRoles {
            return Err(refusal(
                "users or roles were changed in etcd, by hand or by `bramah etcd unfence`; point the clients at etcd, run `bramah etcd finish --discard`, and follow again",
            ));
        }
        self.note_pauses(link, bcrypt_cost).await?;
        self.check_both_sides().await?;
        let counted_from = (self.revision(), Instant::now());
        let found = if force {
            Vec::new()
        } else if checks.metrics.is_empty() {
            direct_clients(&etcd.outside, etcd.has_tls).await
        } else {
            check_addresses(&checks.metrics)?;
            let told = self.linked.fresh(link.id, checks.metrics, None).await?;
            direct_clients_at(&etcd.inside, &told.outside, told.has_tls).await?
        };
        if !found.is_empty() {
            let found = found.join("; ");
            return Err(refusal(format_args!(
                "clients may still use etcd directly ({found}); move them to the cell, or give --force"
            )));
        }
        if !force && !no_root_certificate && may_accept_certificates(&etcd).await? {
            return Err(refusal(
                "etcd uses TLS, and no fence keeps out a certificate for the name root; if no application has one, give --no-root-certificate",
            ));
        }
        self.check_leases().await?;
        if !force && !checks.accepts_lag {
            self.check_load(&etcd, counted_from).await?;
        }
        // Last, so that the operator has seen what else `force` passes over.
        if !force && changed == fence::Changed::MaybePassword {
            return Err(refusal(
                "a password was changed in etcd, a change of users or roles was undone there, or a call of an interrupted switch arrived late; give --force if no password was changed, or run `bramah etcd finish --discard`, and follow again",
            ));
        }
        self.enter(link.turn, Phase::Preparing, None).await
    }

    /// Refuses a switch if the standby would not keep up with the writes since this revision and time.
    async fn check_load(&self, etcd: &Connections, (revision, time): (i64, Instant)) -> Result<(), Status> {
        let rate = (self.revision() - revision) as f64 / time.elapsed().as_secs_f64();
        match expected_rate(&etcd.inside).await? {
            expected if expected >= rate => Ok(()),
            expected => Err(refusal(format_args!(
                "clients make {rate:.0} revisions a second, but the standby would follow only about {expected:.0}, so there would be no way back under this load; give --accept-lag to switch anyway"
            ))),
        }
    }

    async fn switch_back(&self, link: &Link, bcrypt_cost: Option<u32>) -> Result<(), Status> {
        match link.phase {
            Phase::Following | Phase::Draining | Phase::Opening => Ok(()),
            Phase::Preparing | Phase::Switching => self.enter(link.turn, Phase::Opening, None).await,
            Phase::Leading => {
                self.note_pauses(link, bcrypt_cost).await?;
                self.check_login(&*self.reread_connections().await?).await?;
                self.check_both_sides().await?;
                self.check_leases().await?;
                self.enter(link.turn, Phase::Draining, None).await
            }
            _ => Err(wrong_state(link)),
        }
    }

    /// Refuses a switch unless both sides are well, equal, and close together.
    async fn check_both_sides(&self) -> Result<(), Status> {
        // The report of an election in etcd, or of a file that was corrected, outlasts its cause.
        let deadline = Instant::now() + CALL_LIMIT;
        while let Some(trouble) = self.trouble().await? {
            if Instant::now() >= deadline {
                return Err(refusal(trouble));
            }
            sleep(LOOK_EVERY).await;
        }
        let etcd = self.connections().await?;
        self.compare(&etcd).await?;
        let close = async {
            let mut earlier = i64::MAX;
            loop {
                let theirs = self.revision_of_etcd(&etcd).await?;
                let ours = self.revision();
                if (earlier.min(ours - STANDBY_LAG.1)..=ours + COPY_LAG).contains(&theirs) {
                    return Ok(());
                }
                earlier = ours;
                sleep(STANDBY_LAG.0).await;
            }
        };
        timeout(CALL_LIMIT, close)
            .await
            .unwrap_or_else(|_| Err(refusal("the other side is too far behind; try again with fewer writes")))
    }

    /// What the leader or any running replica reports. One that cannot use etcd would cost its clients their leases.
    async fn trouble(&self) -> Result<Option<String>, Status> {
        let warnings = self.overview.warnings_about(move_status::TOPIC).await;
        let warning = warnings.into_iter().find_map(|(replica, text)| Some((replica, text?)));
        let link = self.link().ok_or(OVERTAKEN)?;
        if let Some(difference) = &link.difference {
            return Err(refusal(difference));
        }
        if let Some(trouble) = &link.trouble {
            return Ok(Some(trouble.to_string()));
        }
        Ok(Some(match warning {
            Some((replica, text)) => format!("replica {replica} is not ready, so correct or stop it: {text}"),
            None if link.phase == Phase::Following && !is_agreed(&link, &*self.connections().await?)? => {
                "the leader has not read _etcd/fence-password yet".to_owned()
            }
            None => return Ok(None),
        }))
    }
}
