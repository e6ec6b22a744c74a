//! The service Maintenance, the health of a member, and imports.

use bramah_etcd::pb::AlarmType;
use bramah_etcd::pb::alarm_request::AlarmAction;
use bramah_etcd::{Code, Status, VERSION, hash_kv, pb};
use bramah_machine::State;
use bramah_machine::internal::moving::InCharge;
use bramah_machine::keyspace::{Alarm, Error, MAX_CALL_BYTES, Operation};
use bramah_server_front::reports::warnings::move_status;

use crate::messages::failures;
use crate::service::{Etcd, Handler};

const AT_ETCD: Status = Status::of(
    Code::FailedPrecondition,
    "etcdserver: etcd is in charge, so send this call to its own members",
);

impl Etcd {
    /// The alarms that operators or an etcd in charge have raised, and `NOSPACE` for as long as the keyspace is nearly full.
    fn alarms(&self, state: &State) -> Vec<pb::AlarmMember> {
        let quota = state.keyspace_quota();
        let is_full = state.keyspace().bytes() + (quota / 16).min(MAX_CALL_BYTES as u64) > quota;
        let full = is_full.then(|| Alarm { member: self.front.cell.replica(), is_corruption: false });
        let raised = state.keyspace().alarms().chain(move_status::alarms(state).iter().copied());
        raised.filter(|alarm| Some(*alarm) != full).chain(full).map(alarm_member).collect()
    }

    /// Why `/health` fails.
    pub(crate) async fn illness(&self, serializable: bool, excluded: &[&str]) -> Option<String> {
        if let Some(why) = self.front.cell.read(move_status::dead_copy) {
            return Some(why);
        }
        let alarms = self.front.cell.read(|state| self.alarms(state));
        let mut names = alarms.iter().map(|alarm| alarm.alarm().as_str_name());
        match names.find(|name| !excluded.contains(name)) {
            Some(name) => Some(format!("ALARM {name}")),
            None if serializable => None,
            None if self.leadership.borrow().leader.is_none() => Some("RAFT NO LEADER".to_owned()),
            None => {
                let error = tokio::select! {
                    biased;
                    outage = self.front.until_outage(|_| true) => Some(failures::of_outage(outage)),
                    passed = self.barrier() => passed.err(),
                };
                error.map(|status| format!("RANGE ERROR:{status}"))
            }
        }
    }
}

impl Handler {
    pub(crate) fn status(&self) -> Result<pb::StatusResponse, Status> {
        let state = self.cell().view();
        let status = self.cell().status();
        self.caller.access(&state)?;
        let keyspace = state.keyspace();
        let leader = status.leadership.leader.map_or(0, |(id, _)| id);
        let alarms = self.etcd.alarms(&state).into_iter();
        let alarms =
            alarms.map(|alarm| format!("memberID:{} alarm:{}", alarm.member_id, alarm.alarm().as_str_name()));
        let troubles =
            (leader == 0).then(|| Status::NO_LEADER.to_string()).into_iter().chain([status.trouble]);
        // Even an empty database of etcd has a size, and some clients take 0 for an error.
        let size = (keyspace.bytes() + 4_096) as i64;
        Ok(pb::StatusResponse {
            header: Some(self.etcd.header(keyspace.store().revision())),
            version: VERSION.to_owned(),
            db_size: size,
            leader,
            raft_index: status.committed_index,
            raft_term: status.leadership.term,
            raft_applied_index: status.applied_index,
            errors: troubles.filter(|trouble| !trouble.is_empty()).chain(alarms).collect(),
            db_size_in_use: size,
            is_learner: status.members.iter().any(|(id, _, votes)| *id == status.replica && !votes),
            storage_version: VERSION.to_owned(),
            db_size_quota: state.keyspace_quota().try_into().unwrap_or(i64::MAX),
            downgrade_info: Some(pb::DowngradeInfo::default()),
        })
    }

    pub(crate) async fn alarm(&self, request: pb::AlarmRequest) -> Result<pb::AlarmResponse, Status> {
        self.etcd.barrier().await?;
        let state = self.cell().view();
        let kind = request.alarm();
        self.caller.access(&state)?;
        let alarm = Alarm { member: request.member_id, is_corruption: kind == AlarmType::Corrupt };
        if self.etcd.in_charge() == InCharge::Etcd && request.action() != AlarmAction::Get {
            return Err(AT_ETCD);
        }
        let mut alarms = self.etcd.alarms(&state);
        match request.action() {
            AlarmAction::Get => alarms.retain(|raised| kind == AlarmType::None || raised.alarm() == kind),
            _ if kind == AlarmType::None => alarms.clear(),
            action => {
                let raises = action == AlarmAction::Activate;
                self.write(Operation::Alarm(alarm, raises)).await?;
                let changes = raises || state.keyspace().alarms().any(|raised| raised == alarm);
                alarms = Vec::from_iter(changes.then(|| alarm_member(alarm)));
            }
        }
        Ok(pb::AlarmResponse { header: Some(self.etcd.current_header()), alarms })
    }

    /// There is nothing to defragment: a compaction frees its memory by itself.
    pub(crate) async fn defragment(&self) -> Result<pb::Done, Status> {
        self.administered().await?;
        // etcd sends no header here, and the test of a client relies on that.
        if self.etcd.in_charge() == InCharge::Etcd { Err(AT_ETCD) } else { Ok(pb::Done::default()) }
    }

    pub(crate) async fn hash_kv(&self, request: pb::HashKvRequest) -> Result<pb::HashResponse, Status> {
        let store = self.administered().await?.store().clone();
        let hash_revision = store.readable(request.revision)?;
        let header = Some(self.etcd.header(store.revision()));
        let compact_revision = store.compacted();
        let hash = self.etcd.long(move || hash_kv(&store, hash_revision)).await?;
        Ok(pb::HashResponse { header, hash, compact_revision, hash_revision })
    }

    pub(crate) async fn move_leader(&self, request: pb::MoveLeaderRequest) -> Result<pb::Done, Status> {
        let cell = self.cell();
        let successor = request.target_id;
        self.permit_changing_members().await?;
        if !self.etcd.leadership.borrow().here {
            return Err(Status::NOT_LEADER);
        }
        if !cell.members().iter().any(|(id, _, votes)| *id == successor && *votes) {
            return Err(Status::BAD_TRANSFEREE);
        }
        Box::pin(cell.transfer_leadership(successor)).await;
        self.etcd.barrier().await?;
        match self.etcd.leadership.borrow().leader.as_ref().is_some_and(|(id, _)| *id == successor) {
            true => Ok(pb::Done::default()),
            false => Err(Status::new(
                Code::Unavailable,
                format_args!("replica {successor} has not taken over; is it running?"),
            )),
        }
    }

    pub(crate) async fn import(&self, request: pb::ImportRequest) -> Result<pb::Done, Status> {
        if let Some(order) = bramah_etcd::moving::Order::of(&request) {
            return self.obey(order, bramah_etcd::moving::SwitchChecks::of(&request)).await;
        }
        let step = postcard::from_bytes(&request.step).map_err(|_| Error::OutOfOrder)?;
        self.write_plain(Operation::Import(request.id, step)).await
    }
}

fn alarm_member(alarm: Alarm) -> pb::AlarmMember {
    let kind = if alarm.is_corruption { AlarmType::Corrupt } else { AlarmType::Nospace };
    pb::AlarmMember { member_id: alarm.member, alarm: kind.into() }
}
