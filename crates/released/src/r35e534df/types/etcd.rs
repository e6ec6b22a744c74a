//! The exhaustive types of `bramah-etcd`.

fn method(value: &bramah_etcd::Method) {
    use bramah_etcd::Method as Type;
    let (Type::Range
    | Type::RangeStream
    | Type::Put
    | Type::DeleteRange
    | Type::Txn
    | Type::Compact
    | Type::Watch
    | Type::LeaseGrant
    | Type::LeaseRevoke
    | Type::LeaseKeepAlive
    | Type::LeaseTimeToLive
    | Type::LeaseLeases
    | Type::MemberAdd
    | Type::MemberRemove
    | Type::MemberUpdate
    | Type::MemberList
    | Type::MemberPromote
    | Type::Alarm
    | Type::Status
    | Type::Defragment
    | Type::Hash
    | Type::HashKv
    | Type::Snapshot
    | Type::MoveLeader
    | Type::AuthEnable
    | Type::AuthDisable
    | Type::AuthStatus
    | Type::Authenticate
    | Type::UserAdd
    | Type::UserGet
    | Type::UserList
    | Type::UserDelete
    | Type::UserChangePassword
    | Type::UserGrantRole
    | Type::UserRevokeRole
    | Type::RoleAdd
    | Type::RoleGet
    | Type::RoleList
    | Type::RoleDelete
    | Type::RoleGrantPermission
    | Type::RoleRevokePermission
    | Type::Lock
    | Type::Unlock
    | Type::Campaign
    | Type::Proclaim
    | Type::Leader
    | Type::Observe
    | Type::Resign
    | Type::Import) = value;
}

fn status(value: &bramah_etcd::Status) {
    let bramah_etcd::Status { code: _, message: _ } = value;
}
