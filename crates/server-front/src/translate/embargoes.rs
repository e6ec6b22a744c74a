//! Translates what the state says of withheld locks (guarantee L-10).

use bramah_machine::internal::{Cause, Notice};
use bramah_machine::mirror::Scope;
use bramah_wire::v1;
use bramah_wire::v1::embargo::Cause as Wire;

pub(super) fn embargo(notice: &Notice) -> v1::Embargo {
    let cause = match notice.embargo.cause {
        Cause::Restore => Wire::Restore,
        Cause::Promotion => Wire::Promotion,
        Cause::Switch => Wire::Switch,
        Cause::Restart(_) => Wire::Restart,
        Cause::FailOver(_) => Wire::FailOver,
        Cause::Rollback => Wire::Rollback,
    };
    v1::Embargo { cause: cause.into(), left_ms: notice.left_ms() }
}

pub(super) fn withheld_locks(notice: &Notice) -> v1::WithheldLocks {
    let scope = &notice.embargo.scope;
    v1::WithheldLocks {
        scope: scope.as_bytes().to_vec().into(),
        keys: matches!(scope, Scope::Keys(_)),
        embargo: Some(embargo(notice)),
        message: notice.to_string(),
    }
}
