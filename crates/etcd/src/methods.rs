//! The methods of the etcd API, with their message types, gRPC paths and JSON gateway paths.

use std::marker::PhantomData;

use crate::pb;

/// A [`Method`] with its request and response types.
#[derive(Debug)]
pub struct Typed<Request, Response>(pub Method, PhantomData<fn(Request) -> Response>);

impl<Request, Response> Clone for Typed<Request, Response> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<Request, Response> Copy for Typed<Request, Response> {}

macro_rules! methods {
    ($($name:ident, $typed:ident: $request:ident -> $response:ident, $path:literal, [$($gateway:literal),*];)*) => {
        /// A method of the etcd API.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[allow(clippy::exhaustive_enums, reason = "released")]
        pub enum Method {
            $(#[doc = $path] $name,)*
        }

        $(#[doc = $path] pub const $typed: Typed<pb::$request, pb::$response> = Typed(Method::$name, PhantomData);)*

        impl Method {
            /// All methods.
            pub const ALL: &[Method] = &[$(Method::$name),*];

            /// The gRPC path of the method.
            pub fn path(self) -> &'static str {
                match self {
                    $(Method::$name => $path,)*
                }
            }

            /// Looks up a method by its gRPC path.
            pub fn at(path: &str) -> Option<Method> {
                match path {
                    $($path => Some(Method::$name),)*
                    _ => None,
                }
            }

            /// Looks up a method by its gateway path.
            pub fn in_gateway(path: &str) -> Option<Method> {
                match ["/v3/", "/v3beta/", "/v3alpha/"].into_iter().find_map(|version| path.strip_prefix(version))? {
                    $($($gateway => Some(Method::$name),)*)*
                    _ => None,
                }
            }

            /// The names of its request and its response.
            pub(crate) fn messages(self) -> [&'static str; 2] {
                match self {
                    $(Method::$name => [concat!("etcd.", stringify!($request)), concat!("etcd.", stringify!($response))],)*
                }
            }
        }
    };
}

methods! {
    Range, RANGE: RangeRequest -> RangeResponse,
        "/etcdserverpb.KV/Range", ["kv/range"];
    RangeStream, RANGE_STREAM: RangeRequest -> RangeStreamResponse,
        "/etcdserverpb.KV/RangeStream", [];
    Put, PUT: PutRequest -> PutResponse,
        "/etcdserverpb.KV/Put", ["kv/put"];
    DeleteRange, DELETE_RANGE: DeleteRangeRequest -> DeleteRangeResponse,
        "/etcdserverpb.KV/DeleteRange", ["kv/deleterange"];
    Txn, TXN: TxnRequest -> TxnResponse,
        "/etcdserverpb.KV/Txn", ["kv/txn"];
    Compact, COMPACT: CompactionRequest -> Done,
        "/etcdserverpb.KV/Compact", ["kv/compaction"];
    Watch, WATCH: WatchRequest -> WatchResponse,
        "/etcdserverpb.Watch/Watch", ["watch"];
    LeaseGrant, LEASE_GRANT: LeaseGrantRequest -> LeaseResponse,
        "/etcdserverpb.Lease/LeaseGrant", ["lease/grant"];
    LeaseRevoke, LEASE_REVOKE: LeaseId -> Done,
        "/etcdserverpb.Lease/LeaseRevoke", ["lease/revoke", "kv/lease/revoke"];
    LeaseKeepAlive, LEASE_KEEP_ALIVE: LeaseId -> LeaseResponse,
        "/etcdserverpb.Lease/LeaseKeepAlive", ["lease/keepalive"];
    LeaseTimeToLive, LEASE_TIME_TO_LIVE: LeaseTimeToLiveRequest -> LeaseTimeToLiveResponse,
        "/etcdserverpb.Lease/LeaseTimeToLive", ["lease/timetolive", "kv/lease/timetolive"];
    LeaseLeases, LEASE_LEASES: Empty -> LeaseLeasesResponse,
        "/etcdserverpb.Lease/LeaseLeases", ["lease/leases", "kv/lease/leases"];
    MemberAdd, MEMBER_ADD: MemberAddRequest -> MemberAddResponse,
        "/etcdserverpb.Cluster/MemberAdd", ["cluster/member/add"];
    MemberRemove, MEMBER_REMOVE: MemberId -> MembersResponse,
        "/etcdserverpb.Cluster/MemberRemove", ["cluster/member/remove"];
    MemberUpdate, MEMBER_UPDATE: MemberUpdateRequest -> MembersResponse,
        "/etcdserverpb.Cluster/MemberUpdate", ["cluster/member/update"];
    MemberList, MEMBER_LIST: MemberListRequest -> MembersResponse,
        "/etcdserverpb.Cluster/MemberList", ["cluster/member/list"];
    MemberPromote, MEMBER_PROMOTE: MemberId -> MembersResponse,
        "/etcdserverpb.Cluster/MemberPromote", ["cluster/member/promote"];
    Alarm, ALARM: AlarmRequest -> AlarmResponse,
        "/etcdserverpb.Maintenance/Alarm", ["maintenance/alarm"];
    Status, STATUS: Empty -> StatusResponse,
        "/etcdserverpb.Maintenance/Status", ["maintenance/status"];
    Defragment, DEFRAGMENT: Empty -> Done,
        "/etcdserverpb.Maintenance/Defragment", ["maintenance/defragment"];
    Hash, HASH: Empty -> HashResponse,
        "/etcdserverpb.Maintenance/Hash", ["maintenance/hash"];
    HashKv, HASH_KV: HashKvRequest -> HashResponse,
        "/etcdserverpb.Maintenance/HashKV", ["maintenance/hashkv"];
    Snapshot, SNAPSHOT: Empty -> SnapshotResponse,
        "/etcdserverpb.Maintenance/Snapshot", ["maintenance/snapshot"];
    MoveLeader, MOVE_LEADER: MoveLeaderRequest -> Done,
        "/etcdserverpb.Maintenance/MoveLeader", ["maintenance/transfer-leadership"];
    AuthEnable, AUTH_ENABLE: Empty -> Done,
        "/etcdserverpb.Auth/AuthEnable", ["auth/enable"];
    AuthDisable, AUTH_DISABLE: Empty -> Done,
        "/etcdserverpb.Auth/AuthDisable", ["auth/disable"];
    AuthStatus, AUTH_STATUS: Empty -> AuthStatusResponse,
        "/etcdserverpb.Auth/AuthStatus", ["auth/status"];
    Authenticate, AUTHENTICATE: Password -> AuthenticateResponse,
        "/etcdserverpb.Auth/Authenticate", ["auth/authenticate"];
    UserAdd, USER_ADD: UserAddRequest -> Done,
        "/etcdserverpb.Auth/UserAdd", ["auth/user/add"];
    UserGet, USER_GET: Name -> RolesResponse,
        "/etcdserverpb.Auth/UserGet", ["auth/user/get"];
    UserList, USER_LIST: Empty -> UsersResponse,
        "/etcdserverpb.Auth/UserList", ["auth/user/list"];
    UserDelete, USER_DELETE: Name -> Done,
        "/etcdserverpb.Auth/UserDelete", ["auth/user/delete"];
    UserChangePassword, USER_CHANGE_PASSWORD: Password -> Done,
        "/etcdserverpb.Auth/UserChangePassword", ["auth/user/changepw"];
    UserGrantRole, USER_GRANT_ROLE: GrantRoleRequest -> Done,
        "/etcdserverpb.Auth/UserGrantRole", ["auth/user/grant"];
    UserRevokeRole, USER_REVOKE_ROLE: RevokeRoleRequest -> Done,
        "/etcdserverpb.Auth/UserRevokeRole", ["auth/user/revoke"];
    RoleAdd, ROLE_ADD: Name -> Done,
        "/etcdserverpb.Auth/RoleAdd", ["auth/role/add"];
    RoleGet, ROLE_GET: RoleName -> PermissionsResponse,
        "/etcdserverpb.Auth/RoleGet", ["auth/role/get"];
    RoleList, ROLE_LIST: Empty -> RolesResponse,
        "/etcdserverpb.Auth/RoleList", ["auth/role/list"];
    RoleDelete, ROLE_DELETE: RoleName -> Done,
        "/etcdserverpb.Auth/RoleDelete", ["auth/role/delete"];
    RoleGrantPermission, ROLE_GRANT_PERMISSION: GrantPermissionRequest -> Done,
        "/etcdserverpb.Auth/RoleGrantPermission", ["auth/role/grant"];
    RoleRevokePermission, ROLE_REVOKE_PERMISSION: RevokePermissionRequest -> Done,
        "/etcdserverpb.Auth/RoleRevokePermission", ["auth/role/revoke"];
    Lock, LOCK: LockRequest -> LockResponse,
        "/v3lockpb.Lock/Lock", ["lock/lock"];
    Unlock, UNLOCK: UnlockRequest -> Done,
        "/v3lockpb.Lock/Unlock", ["lock/unlock"];
    Campaign, CAMPAIGN: CampaignRequest -> CampaignResponse,
        "/v3electionpb.Election/Campaign", ["election/campaign"];
    Proclaim, PROCLAIM: ProclaimRequest -> Done,
        "/v3electionpb.Election/Proclaim", ["election/proclaim"];
    Leader, LEADER: LeaderRequest -> LeaderResponse,
        "/v3electionpb.Election/Leader", ["election/leader"];
    Observe, OBSERVE: LeaderRequest -> LeaderResponse,
        "/v3electionpb.Election/Observe", ["election/observe"];
    Resign, RESIGN: ProclaimRequest -> Done,
        "/v3electionpb.Election/Resign", ["election/resign"];
    Import, IMPORT: ImportRequest -> Done,
        "/bramah.etcd.v1.Keyspace/Import", [];
}

impl Method {
    /// Whether the method returns a stream of responses.
    pub fn streams(self) -> bool {
        matches!(
            self,
            Self::RangeStream | Self::Watch | Self::LeaseKeepAlive | Self::Snapshot | Self::Observe
        )
    }
}
