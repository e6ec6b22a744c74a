//! Who may do what, for `bramah acl` and the dashboard: what was granted, what follows from it, and what was refused.

mod privilege;
mod principals;
mod audit;
mod refusals;

pub use self::audit::{audit, may_learn_refusals};
pub use self::principals::{Holder, Principals, principals};
pub use self::privilege::{
    ALL_SERVICES, Privilege, PrivilegeKind, SERVICES, acl_of, etcd_role_of, parse_acl,
};
pub use self::refusals::Refusals;
pub(crate) use self::refusals::latest_of;
