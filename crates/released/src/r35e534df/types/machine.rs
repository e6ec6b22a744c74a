//! The exhaustive types of `bramah-machine`.

fn acl_names(value: &bramah_machine::AclNames) {
    let bramah_machine::AclNames { read: _, write: _, change_acl: _ } = value;
}

fn acquire(value: &bramah_machine::Acquire) {
    let bramah_machine::Acquire { handle: _, shared: _, wait: _ } = value;
}

fn answer(value: &bramah_machine::Answer) {
    use bramah_machine::Answer as Type;
    let (Type::SessionOpened { session: _, lease_ms: _ }
    | Type::SessionEnded
    | Type::Written { generation: _, revision: _, created: _ }
    | Type::Deleted { revision: _ }
    | Type::Counter { value: _, revision: _ }
    | Type::Done
    | Type::NodeOpened { handle: _, instance: _, created: _ }
    | Type::LockAcquired { generation: _, shared: _ }
    | Type::LockWaiting { waiters: _ }
    | Type::LockApart
    | Type::Txn { held: _, answers: _ }
    | Type::AclSet { generation: _, revision: _ }) = value;
}

fn batch(value: &bramah_machine::Batch) {
    let bramah_machine::Batch { time_ms: _, requests: _ } = value;
}

fn batch_error(value: &bramah_machine::BatchError) {
    use bramah_machine::BatchError as Type;
    let (Type::UnknownVersion { found: _ }
    | Type::Truncated { index: _ }
    | Type::TrailingBytes { bytes: _ }
    | Type::Full { bytes: _, requests: _ }
    | Type::RequestTooLarge { bytes: _ }
    | Type::BadRequest { index: _, why: _ }
    | Type::BadOutcomes { why: _ }
    | Type::Encoding { why: _ }
    | Type::UnknownRules { index: _, found: _ }) = value;
}

fn cancel_acquire(value: &bramah_machine::CancelAcquire) {
    let bramah_machine::CancelAcquire { handle: _ } = value;
}

fn change(value: &bramah_machine::Change) {
    use bramah_machine::Change as Type;
    let (Type::Created { kind: _ }
    | Type::ContentsModified { generation: _ }
    | Type::CounterChanged { value: _ }
    | Type::Deleted
    | Type::AclChanged { generation: _ }
    | Type::LockAcquired { session: _, handle: _, generation: _, shared: _, waited: _ }
    | Type::LockWanted { shared: _ }
    | Type::LockReleased { session: _, handle: _ }
    | Type::LockLost { session: _, handle: _ }
    | Type::HandleClosed { session: _, handle: _ }) = value;
}

fn close_handles(value: &bramah_machine::CloseHandles) {
    let bramah_machine::CloseHandles { handles: _ } = value;
}

fn command(value: &bramah_machine::Command) {
    use bramah_machine::Command as Type;
    let (Type::OpenSession(_)
    | Type::EndSession(_)
    | Type::ExpireSession(_)
    | Type::SetContents(_)
    | Type::CreateDirectory(_)
    | Type::Delete(_)
    | Type::Increment(_)
    | Type::ResetCounter(_)
    | Type::OpenNode(_)
    | Type::CloseHandles(_)
    | Type::RevokeHandle(_)
    | Type::Acquire(_)
    | Type::CancelAcquire(_)
    | Type::Release(_)
    | Type::SetSequencer(_)
    | Type::OnHandle(_)
    | Type::SetAcl(_)
    | Type::SetQuota(_)
    | Type::DeleteTree(_)
    | Type::Txn(_)
    | Type::PassTime
    | Type::RaiseVersion(_)
    | Type::ConfirmAnswers(_)
    | Type::Keyspace(_)
    | Type::DeclareCache(_)) = value;
}

fn comparison(value: &bramah_machine::Comparison) {
    use bramah_machine::Comparison as Type;
    let (Type::Less | Type::AtMost | Type::Equal | Type::NotEqual | Type::AtLeast | Type::Greater) = value;
}

fn confirm_answers(value: &bramah_machine::ConfirmAnswers) {
    let bramah_machine::ConfirmAnswers { up_to: _ } = value;
}

fn create_directory(value: &bramah_machine::CreateDirectory) {
    let bramah_machine::CreateDirectory { path: _, parents: _ } = value;
}

fn creation(value: &bramah_machine::Creation) {
    let bramah_machine::Creation { must: _, kind: _, ephemeral: _, contents: _, acl: _, parents: _ } = value;
}

fn declare_cache(value: &bramah_machine::DeclareCache) {
    let bramah_machine::DeclareCache { path: _ } = value;
}

fn delete(value: &bramah_machine::Delete) {
    let bramah_machine::Delete { path: _, if_generation: _ } = value;
}

fn delete_tree(value: &bramah_machine::DeleteTree) {
    let bramah_machine::DeleteTree { path: _ } = value;
}

fn directory_entry(value: &bramah_machine::DirectoryEntry) {
    let bramah_machine::DirectoryEntry { name: _, stat: _ } = value;
}

fn end_session(value: &bramah_machine::EndSession) {
    let bramah_machine::EndSession { session: _ } = value;
}

fn event(value: &bramah_machine::Event) {
    let bramah_machine::Event { revision: _, path: _, change: _, instance: _, acl: _ } = value;
}

fn expire_session(value: &bramah_machine::ExpireSession) {
    let bramah_machine::ExpireSession { session: _, term: _ } = value;
}

fn file_contents(value: &bramah_machine::FileContents) {
    let bramah_machine::FileContents { contents: _, stat: _ } = value;
}

fn guard(value: &bramah_machine::Guard) {
    use bramah_machine::Guard as Type;
    let (Type::Exists(_) | Type::Absent(_) | Type::Generation(_, _) | Type::Held(_) | Type::Counter(_, _, _)) =
        value;
}

fn handle(value: &bramah_machine::Handle) {
    let bramah_machine::Handle {
        path: _,
        instance: _,
        mode: _,
        lock_delay_ms: _,
        sequencer: _,
        place: _,
        opened_ms: _,
    } = value;
}

fn handle_id(value: &bramah_machine::HandleId) {
    let bramah_machine::HandleId(_) = value;
}

fn identity(value: &bramah_machine::Identity) {
    use bramah_machine::Identity as Type;
    let (Type::Anonymous
    | Type::Session { session: _, number: _, confirmed: _ }
    | Type::Key(_)
    | Type::Known { principal: _, key: _ }) = value;
}

fn increment(value: &bramah_machine::Increment) {
    let bramah_machine::Increment { path: _, delta: _, create: _, floor: _, ceiling: _ } = value;
}

fn invalid(value: &bramah_machine::Invalid) {
    use bramah_machine::Invalid as Type;
    let (Type::NoSession
    | Type::TxnInTxn
    | Type::SessionOpensSession
    | Type::EndsAnother
    | Type::LeadersAlone
    | Type::NumberZero
    | Type::KeyLength(_)
    | Type::Lease(_)
    | Type::ClientName(_)
    | Type::FloorAboveCeiling { floor: _, ceiling: _ }
    | Type::NoMode
    | Type::LockDelay(_)
    | Type::NoContents(_)
    | Type::NotWithin { path: _, directory: _, within: _ }
    | Type::AclName(_)
    | Type::TooManyDeleted(_)
    | Type::TooManyCounted(_)
    | Type::TooManyQuotas
    | Type::TxnTooLong { what: _, parts: _ }
    | Type::UnknownRules { known: _, to: _ }
    | Type::NobodyLeft { path: _, acl: _ }
    | Type::NoCaching { version: _ }
    | Type::TooManyCachedSubtrees) = value;
}

fn invalid_path(value: &bramah_machine::InvalidPath) {
    use bramah_machine::InvalidPath as Type;
    let (Type::NotAbsolute { text: _ }
    | Type::TrailingSlash { text: _ }
    | Type::EmptyComponent { text: _, position: _ }
    | Type::Dots { component: _ }
    | Type::ForbiddenCharacter { component: _, character: _ }
    | Type::ComponentTooLong { component: _, bytes: _ }
    | Type::TooDeep { text: _, depth: _ }
    | Type::TooLong { text: _, bytes: _ }
    | Type::Reserved { text: _ }
    | Type::NoCell { text: _ }
    | Type::OtherCell { cell: _, this: _ }) = value;
}

fn kind(value: &bramah_machine::Kind) {
    use bramah_machine::Kind as Type;
    let (Type::Directory { children: _ } | Type::File(_) | Type::Counter(_)) = value;
}

fn mode(value: &bramah_machine::Mode) {
    let bramah_machine::Mode { read: _, write: _, change_acl: _ } = value;
}

fn moment(value: &bramah_machine::Moment) {
    let bramah_machine::Moment { time_ms: _, term: _ } = value;
}

fn node(value: &bramah_machine::Node) {
    let bramah_machine::Node {
        kind: _,
        instance: _,
        content_generation: _,
        lock_generation: _,
        acl_generation: _,
        created_revision: _,
        modified_revision: _,
        ephemeral: _,
        acl: _,
    } = value;
}

fn node_kind(value: &bramah_machine::NodeKind) {
    use bramah_machine::NodeKind as Type;
    let (Type::Directory | Type::File | Type::Counter) = value;
}

fn on_handle(value: &bramah_machine::OnHandle) {
    let bramah_machine::OnHandle { handle: _, verb: _ } = value;
}

fn open_node(value: &bramah_machine::OpenNode) {
    let bramah_machine::OpenNode { path: _, mode: _, create: _, lock_delay_ms: _, within: _ } = value;
}

fn open_session(value: &bramah_machine::OpenSession) {
    let bramah_machine::OpenSession { lease_ms: _, client: _, secret: _ } = value;
}

fn place(value: &bramah_machine::Place) {
    use bramah_machine::Place as Type;
    let (Type::Apart | Type::Waiting { ticket: _ } | Type::Holding { generation: _ }) = value;
}

fn quota(value: &bramah_machine::Quota) {
    let bramah_machine::Quota { nodes: _, bytes: _ } = value;
}

fn quota_kind(value: &bramah_machine::QuotaKind) {
    use bramah_machine::QuotaKind as Type;
    let (Type::Nodes | Type::Bytes) = value;
}

fn raise_version(value: &bramah_machine::RaiseVersion) {
    let bramah_machine::RaiseVersion { to: _ } = value;
}

fn range_limit(value: &bramah_machine::RangeLimit) {
    use bramah_machine::RangeLimit as Type;
    let (Type::Overflow | Type::Floor(_) | Type::Ceiling(_)) = value;
}

fn refusal(value: &bramah_machine::Refusal) {
    use bramah_machine::Refusal as Type;
    let (Type::InvalidArgument { why: _ }
    | Type::NotFound { path: _ }
    | Type::ParentNotFound { path: _, parent: _ }
    | Type::AlreadyExists { path: _ }
    | Type::WrongKind { path: _, is: _, wanted: _ }
    | Type::NotEmpty { path: _, children: _ }
    | Type::GenerationMismatch { path: _, current: _ }
    | Type::ValueMismatch { path: _, current: _ }
    | Type::OutOfRange { path: _, current: _, delta: _, limit: _ }
    | Type::TooLarge { path: _, bytes: _, limit: _ }
    | Type::RootImmutable
    | Type::SessionExpired { session: _ }
    | Type::StaleDuplicate { session: _, number: _, confirmed: _ }
    | Type::TooManyUnconfirmed { session: _, number: _, confirmed: _ }
    | Type::TooManyAnswers { kept: _ }
    | Type::TooManyKeys { kept: _, retry_after_ms: _ }
    | Type::TooManySessions { sessions: _ }
    | Type::Deposed { session: _, term: _, newer: _ }
    | Type::UnknownHandle { session: _, handle: _ }
    | Type::NodeDeleted { path: _, handle: _ }
    | Type::HandleLacksRight { path: _, right: _ }
    | Type::NotPermitted { path: _, right: _, principal: _, acl: _ }
    | Type::LockHeld { path: _, holders: _, waiters: _ }
    | Type::LockInUse { path: _, handle: _ }
    | Type::LockNotHeld { path: _, handle: _ }
    | Type::SequencerInvalid { sequencer: _ }
    | Type::TooManyWaiters { path: _, waiters: _ }
    | Type::TooManyHandles { handles: _, whose: _ }
    | Type::TxnRefused { part: _, why: _ }
    | Type::QuotaExceeded { path: _, directory: _, what: _, would_be: _, allowed: _ }
    | Type::Invalid(_)
    | Type::EntryFull) = value;
}

fn release(value: &bramah_machine::Release) {
    let bramah_machine::Release { handle: _ } = value;
}

fn request(value: &bramah_machine::Request) {
    let bramah_machine::Request { identity: _, command: _ } = value;
}

fn reset_counter(value: &bramah_machine::ResetCounter) {
    let bramah_machine::ResetCounter { path: _, value: _, expect: _, create: _ } = value;
}

fn revoke_handle(value: &bramah_machine::RevokeHandle) {
    let bramah_machine::RevokeHandle { session: _, handle: _ } = value;
}

fn right(value: &bramah_machine::Right) {
    use bramah_machine::Right as Type;
    let (Type::Read | Type::Write | Type::ChangeAcl) = value;
}

fn sequencer(value: &bramah_machine::Sequencer) {
    let bramah_machine::Sequencer { path: _, instance: _, generation: _, shared: _ } = value;
}

fn session_id(value: &bramah_machine::SessionId) {
    let bramah_machine::SessionId(_) = value;
}

fn set_acl(value: &bramah_machine::SetAcl) {
    let bramah_machine::SetAcl { path: _, names: _, if_generation: _ } = value;
}

fn set_contents(value: &bramah_machine::SetContents) {
    let bramah_machine::SetContents { path: _, contents: _, if_generation: _, parents: _ } = value;
}

fn set_quota(value: &bramah_machine::SetQuota) {
    let bramah_machine::SetQuota { path: _, quota: _ } = value;
}

fn set_sequencer(value: &bramah_machine::SetSequencer) {
    let bramah_machine::SetSequencer { handle: _, sequencer: _ } = value;
}

fn snapshot_error(value: &bramah_machine::SnapshotError) {
    use bramah_machine::SnapshotError as Type;
    let (Type::Io(_)
    | Type::NotASnapshot
    | Type::UnknownVersion { found: _ }
    | Type::BadRecord { what: _, index: _, why: _ }
    | Type::BadDigest { found: _, expected: _ }
    | Type::Impossible { broken: _ }
    | Type::UnknownRules { found: _ }) = value;
}

fn stat(value: &bramah_machine::Stat) {
    let bramah_machine::Stat {
        kind: _,
        instance: _,
        content_generation: _,
        lock_generation: _,
        acl_generation: _,
        checksum: _,
        length: _,
        children: _,
        created_revision: _,
        modified_revision: _,
        ephemeral: _,
        acl: _,
    } = value;
}

fn txn(value: &bramah_machine::Txn) {
    let bramah_machine::Txn { guards: _, then: _, otherwise: _ } = value;
}

fn txn_operation(value: &bramah_machine::TxnOperation) {
    use bramah_machine::TxnOperation as Type;
    let (Type::SetContents(_)
    | Type::CreateDirectory(_)
    | Type::Delete(_)
    | Type::DeleteTree(_)
    | Type::Increment(_)
    | Type::ResetCounter(_)
    | Type::SetAcl(_)) = value;
}

fn txn_part(value: &bramah_machine::TxnPart) {
    use bramah_machine::TxnPart as Type;
    let (Type::Guards | Type::Then | Type::Otherwise) = value;
}

fn usage(value: &bramah_machine::Usage) {
    let bramah_machine::Usage { nodes: _, bytes: _ } = value;
}

fn verb(value: &bramah_machine::Verb) {
    use bramah_machine::Verb as Type;
    let (Type::SetContents { contents: _, if_generation: _ }
    | Type::Increment { delta: _, floor: _, ceiling: _ }
    | Type::ResetCounter { value: _, expect: _ }
    | Type::SetAcl { names: _, if_generation: _ }
    | Type::Delete { if_generation: _ }) = value;
}

fn waiter(value: &bramah_machine::Waiter) {
    let bramah_machine::Waiter { session: _, handle: _, shared: _, since_ms: _ } = value;
}

fn caching_touch(value: &bramah_machine::caching::Touch) {
    let bramah_machine::caching::Touch { path: _, subtree: _ } = value;
}

fn keyspace_alarm(value: &bramah_machine::keyspace::Alarm) {
    let bramah_machine::keyspace::Alarm { member: _, is_corruption: _ } = value;
}

fn keyspace_applied(value: &bramah_machine::keyspace::Applied) {
    let bramah_machine::keyspace::Applied { revision: _, reply: _ } = value;
}

fn keyspace_auth_change(value: &bramah_machine::keyspace::AuthChange) {
    use bramah_machine::keyspace::AuthChange as Type;
    let (Type::Enable
    | Type::Disable
    | Type::AddUser { name: _, password: _ }
    | Type::DeleteUser { name: _ }
    | Type::ChangePassword { name: _, password: _ }
    | Type::GrantRole { user: _, role: _ }
    | Type::RevokeRole { user: _, role: _ }
    | Type::AddRole { name: _ }
    | Type::DeleteRole { name: _ }
    | Type::GrantPermission { role: _, grant: _ }
    | Type::RevokePermission { role: _, range: _ }) = value;
}

fn keyspace_branches(value: &bramah_machine::keyspace::Branches) {
    let bramah_machine::keyspace::Branches { compares: _, then: _, otherwise: _ } = value;
}

fn keyspace_call(value: &bramah_machine::keyspace::Call) {
    let bramah_machine::keyspace::Call { origin: _, token: _, operation: _ } = value;
}

fn keyspace_compare(value: &bramah_machine::keyspace::Compare) {
    let bramah_machine::keyspace::Compare { range: _, target: _, holds_if: _ } = value;
}

fn keyspace_delete(value: &bramah_machine::keyspace::Delete) {
    let bramah_machine::keyspace::Delete { range: _, returns_previous: _ } = value;
}

fn keyspace_effects(value: &bramah_machine::keyspace::Effects) {
    let bramah_machine::keyspace::Effects { sender: _, replies: _, events: _ } = value;
}

fn keyspace_error(value: &bramah_machine::keyspace::Error) {
    use bramah_machine::keyspace::Error as Type;
    let (Type::EmptyKey
    | Type::KeyNotFound
    | Type::TooManyOperations
    | Type::DuplicateKey
    | Type::Compacted
    | Type::FutureRevision
    | Type::NoSpace
    | Type::Corrupt
    | Type::TooLarge
    | Type::TooManyRequests
    | Type::LeaseNotFound
    | Type::LeaseExists
    | Type::TtlTooLarge
    | Type::NoRootUser
    | Type::NoRootRole
    | Type::UserExists
    | Type::UserEmpty
    | Type::UserNotFound
    | Type::RoleExists
    | Type::RoleEmpty
    | Type::RoleNotFound
    | Type::RoleNotGranted
    | Type::PermissionNotGranted
    | Type::PermissionDenied
    | Type::InvalidToken
    | Type::InvalidAuthChange
    | Type::Importing
    | Type::NotEmpty
    | Type::ImportAbandoned
    | Type::OutOfOrder) = value;
}

fn keyspace_found(value: &bramah_machine::keyspace::Found) {
    let bramah_machine::keyspace::Found { versions: _, more: _, count: _ } = value;
}

fn keyspace_grant(value: &bramah_machine::keyspace::Grant) {
    let bramah_machine::keyspace::Grant { range: _, read: _, write: _ } = value;
}

fn keyspace_import_step(value: &bramah_machine::keyspace::ImportStep) {
    use bramah_machine::keyspace::ImportStep as Type;
    let (Type::Begin | Type::Add(_) | Type::Finish(_) | Type::Abandon) = value;
}

fn keyspace_key_event(value: &bramah_machine::keyspace::KeyEvent) {
    let bramah_machine::keyspace::KeyEvent { version: _, previous: _ } = value;
}

fn keyspace_key_range(value: &bramah_machine::keyspace::KeyRange) {
    let bramah_machine::keyspace::KeyRange { start: _, end: _ } = value;
}

fn keyspace_lease(value: &bramah_machine::keyspace::Lease) {
    let bramah_machine::keyspace::Lease { ttl: _, ends_ms: _ } = value;
}

fn keyspace_operation(value: &bramah_machine::keyspace::Operation) {
    use bramah_machine::keyspace::Operation as Type;
    let (Type::Step(_)
    | Type::Txn(_)
    | Type::Compact(_)
    | Type::Grant { id: _, ttl: _ }
    | Type::Revoke(_)
    | Type::Renew(_)
    | Type::Auth(_)
    | Type::Alarm(_, _)
    | Type::Import(_, _)
    | Type::SetTokenKey(_)
    | Type::Upkeep { ends_leases: _, compacts_to: _ }) = value;
}

fn keyspace_origin(value: &bramah_machine::keyspace::Origin) {
    let bramah_machine::keyspace::Origin { sender: _, number: _, settled: _ } = value;
}

fn keyspace_put(value: &bramah_machine::keyspace::Put) {
    let bramah_machine::keyspace::Put { key: _, value: _, lease: _, returns_previous: _ } = value;
}

fn keyspace_query(value: &bramah_machine::keyspace::Query) {
    let bramah_machine::keyspace::Query {
        range: _,
        revision: _,
        limit: _,
        sort_by: _,
        descending: _,
        limits_first: _,
        keys_only: _,
        count_only: _,
        modified: _,
        created: _,
    } = value;
}

fn keyspace_read(value: &bramah_machine::keyspace::Read) {
    let bramah_machine::keyspace::Read { query: _, reading: _ } = value;
}

fn keyspace_reading(value: &bramah_machine::keyspace::Reading) {
    use bramah_machine::keyspace::Reading as Type;
    let (Type::Done(_) | Type::Deferred(_, _)) = value;
}

fn keyspace_record(value: &bramah_machine::keyspace::Record) {
    use bramah_machine::keyspace::Record as Type;
    let (Type::Version(_) | Type::Lease { id: _, ttl: _ } | Type::User(_, _) | Type::Role(_, _)) = value;
}

fn keyspace_reply(value: &bramah_machine::keyspace::Reply) {
    use bramah_machine::keyspace::Reply as Type;
    let (Type::Done | Type::Read(_) | Type::Put(_) | Type::Deleted(_, _) | Type::Txn(_, _) | Type::Lease(_)) =
        value;
}

fn keyspace_role(value: &bramah_machine::keyspace::Role) {
    let bramah_machine::keyspace::Role { grants: _ } = value;
}

fn keyspace_sort_target(value: &bramah_machine::keyspace::SortTarget) {
    use bramah_machine::keyspace::SortTarget as Type;
    let (Type::Key | Type::Puts | Type::Created | Type::Modified | Type::Value) = value;
}

fn keyspace_step(value: &bramah_machine::keyspace::Step) {
    use bramah_machine::keyspace::Step as Type;
    let (Type::Read(_) | Type::Put(_) | Type::Delete(_) | Type::Nested(_)) = value;
}

fn keyspace_target(value: &bramah_machine::keyspace::Target) {
    use bramah_machine::keyspace::Target as Type;
    let (Type::Puts(_) | Type::Created(_) | Type::Revision(_) | Type::Value(_) | Type::Lease(_)) = value;
}

fn keyspace_token(value: &bramah_machine::keyspace::Token) {
    let bramah_machine::keyspace::Token { user: _, revision: _ } = value;
}

fn keyspace_totals(value: &bramah_machine::keyspace::Totals) {
    let bramah_machine::keyspace::Totals { revision: _, compacted: _, auth_is_enabled: _, auth_revision: _ } =
        value;
}

fn keyspace_txn(value: &bramah_machine::keyspace::Txn) {
    let bramah_machine::keyspace::Txn(_) = value;
}

fn keyspace_user(value: &bramah_machine::keyspace::User) {
    let bramah_machine::keyspace::User { password: _, roles: _, password_revision: _ } = value;
}

fn keyspace_version(value: &bramah_machine::keyspace::Version) {
    let bramah_machine::keyspace::Version {
        key: _,
        value: _,
        revision: _,
        index: _,
        created: _,
        puts: _,
        lease: _,
    } = value;
}
