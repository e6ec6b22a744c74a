//! Why the keyspace refuses a call or a read.

use thiserror::Error;

/// A refusal, which changed nothing. etcd clients recognise errors by these texts, after `etcdserver: `.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the texts describe the variants")]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Error {
    #[error("key is not provided")]
    EmptyKey,
    #[error("key not found")]
    KeyNotFound,
    #[error("too many operations in txn request")]
    TooManyOperations,
    #[error("duplicate key given in txn request")]
    DuplicateKey,
    #[error("mvcc: required revision has been compacted")]
    Compacted,
    #[error("mvcc: required revision is a future revision")]
    FutureRevision,
    #[error("mvcc: database space exceeded")]
    NoSpace,
    #[error("corrupt cluster")]
    Corrupt,
    #[error("request is too large")]
    TooLarge,
    #[error("too many requests")]
    TooManyRequests,
    #[error("requested lease not found")]
    LeaseNotFound,
    #[error("lease already exists")]
    LeaseExists,
    #[error("too large lease TTL")]
    TtlTooLarge,
    #[error("root user does not exist")]
    NoRootUser,
    #[error("root user does not have root role")]
    NoRootRole,
    #[error("user name already exists")]
    UserExists,
    #[error("user name is empty")]
    UserEmpty,
    #[error("user name not found")]
    UserNotFound,
    #[error("role name already exists")]
    RoleExists,
    #[error("role name is empty")]
    RoleEmpty,
    #[error("role name not found")]
    RoleNotFound,
    #[error("role is not granted to the user")]
    RoleNotGranted,
    #[error("permission is not granted to the role")]
    PermissionNotGranted,
    #[error("permission denied")]
    PermissionDenied,
    #[error("invalid auth token")]
    InvalidToken,
    #[error("invalid auth management")]
    InvalidAuthChange,
    #[error("the keyspace is closed for an import or a move from etcd; see `bramah etcd status`")]
    Importing,
    #[error("the keyspace has been used; import into a new cell")]
    NotEmpty,
    #[error("the import was abandoned; begin it again")]
    ImportAbandoned,
    #[error("the data to import is inconsistent: its revisions are out of order")]
    OutOfOrder,
}
