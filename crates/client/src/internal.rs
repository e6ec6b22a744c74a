//! What the other crates of Bramah need from this one. **It is unstable:** any release may change or remove any of it.

pub use bramah_wire::access::{AuditReply, Entitlement, Refusal, Store};

pub use crate::api::access::audit;
pub use crate::api::http_api::HttpApi;
#[cfg(feature = "discovery")]
pub use crate::platform::close_when_silent;
pub use crate::platform::uptime;
