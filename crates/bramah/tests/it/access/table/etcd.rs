//! The rows of etcd's protocol. Its gateway calls the same methods.

use bramah_etcd::Method::{self, *};
use bramah_etcd::pb;
use bytes::Bytes;
use prost::Message;

use super::Allowed::{self, Admins, Everybody, Identified, Owner, Readers};
use super::{SECRET, Table, Verdict, http2};

const KEY: Bytes = Bytes::from_static(b"/pay/a");
const ELECTION: Bytes = Bytes::from_static(b"/pay/leader");
const LEASE: i64 = 7;

impl Table<'_> {
    fn etcd(&mut self, allowed: Allowed, methods: &[Method], request: impl Message) {
        let site = self.site;
        for method in methods {
            self.row(method.path(), allowed, |caller| http2::call(site, caller, method.path(), &request));
        }
    }
}

pub(super) fn rows(table: &mut Table<'_>) {
    let put = pb::PutRequest { key: KEY, value: SECRET.into(), ..Default::default() };
    table.etcd(Owner, &[DeleteRange], pb::DeleteRangeRequest { key: KEY, ..Default::default() });
    table.etcd(Owner, &[Put], put);
    table.etcd(Readers, &[Range, RangeStream], pb::RangeRequest { key: KEY, ..Default::default() });
    table.etcd(
        Readers,
        &[Txn],
        pb::TxnRequest {
            compare: vec![pb::Compare { key: KEY, ..Default::default() }],
            ..Default::default()
        },
    );
    let create = pb::watch_request::RequestUnion::CreateRequest(pb::WatchCreateRequest {
        key: KEY,
        ..Default::default()
    });
    table.etcd(Readers, &[Watch], pb::WatchRequest { request_union: Some(create) });

    let grant = pb::LeaseGrantRequest { id: LEASE, ttl: 600 };
    assert_eq!(http2::call(table.site, "given nothing", LeaseGrant.path(), &grant).0, Verdict::Denied);
    table.etcd(Identified, &[LeaseGrant], grant);
    table.etcd(
        Owner,
        &[Campaign],
        pb::CampaignRequest { name: ELECTION, lease: LEASE, value: SECRET.into() },
    );
    let leader = pb::LeaderKey {
        name: ELECTION,
        key: "/pay/leader/7".into(),
        rev: table.revisions()[1] as i64,
        lease: LEASE,
    };
    table.etcd(Readers, &[Leader, Observe], pb::LeaderRequest { name: ELECTION });
    table.etcd(Owner, &[Lock], pb::LockRequest { name: "/pay/lock".into(), lease: LEASE });
    table.etcd(
        Owner,
        &[Proclaim, Resign],
        pb::ProclaimRequest { leader: Some(leader), value: SECRET.into() },
    );
    table.etcd(Readers, &[LeaseTimeToLive], pb::LeaseTimeToLiveRequest { id: LEASE, keys: true });
    table.etcd(Readers, &[LeaseLeases], ());
    table.etcd(Owner, &[LeaseKeepAlive, LeaseRevoke], pb::LeaseId { id: LEASE });
    table.etcd(Owner, &[Unlock], pb::UnlockRequest { key: "/pay/lock/7".into() });

    let name = |name: &str| pb::Name { name: name.to_owned() };
    let user = if table.is_pay_administrator { "web" } else { "pay" };
    table.etcd(Owner, &[UserGet], name(user));
    table.etcd(Owner, &[RoleGet], name(&format!("grant:{user}")));
    // All these requests begin with a name.
    table.etcd(
        Admins,
        &[UserAdd, UserDelete, UserChangePassword, UserGrantRole, UserRevokeRole],
        name("pay"),
    );
    table.etcd(Admins, &[RoleAdd, RoleDelete, RoleRevokePermission], name("grant:pay"));
    let permission = pb::Permission { key: KEY, ..Default::default() };
    table.etcd(
        Admins,
        &[RoleGrantPermission],
        pb::GrantPermissionRequest { name: "grant:web".into(), perm: Some(permission) },
    );
    table.etcd(Admins, &[AuthEnable, AuthDisable, UserList, RoleList], ());
    table.etcd(Everybody, &[AuthStatus, Authenticate], name("pay"));
    assert_eq!(http2::call(table.site, "", Authenticate.path(), &name("root")).0, Verdict::Failed);

    table.etcd(Admins, &[Compact, Defragment, Hash, HashKv, Snapshot, Import], ());
    let urls = || vec!["http://127.0.0.1:3".to_owned()];
    table.etcd(Admins, &[MemberAdd], pb::MemberAddRequest { peer_ur_ls: urls(), is_learner: true });
    table.etcd(Admins, &[MemberUpdate], pb::MemberUpdateRequest { id: 1, peer_ur_ls: urls() });
    table.etcd(Admins, &[MemberRemove, MemberPromote, MoveLeader], ());
    let action = pb::alarm_request::AlarmAction::Activate.into();
    table.etcd(
        Admins,
        &[Alarm],
        pb::AlarmRequest { action, member_id: 1, alarm: pb::AlarmType::Nospace.into() },
    );
    table.etcd(Identified, &[Status, Alarm, MemberList], ());
    table.cover(Method::ALL.iter().map(|method| method.path().to_owned()));
}
