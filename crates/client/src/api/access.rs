//! Asks who may do what.

use std::time::Duration;

use bramah_wire::access::access_client::AccessClient;
use bramah_wire::access::{AuditReply, AuditRequest};

use super::builder::ClientBuilder;
use super::operator_call::OperatorCall;
use crate::error::Error;

/// Asks the replica at `address` what a principal may do. The empty name stands for anonymous callers.
///
/// # Errors
/// [`Error::PermissionDenied`] unless the caller is that principal, or may change the membership.
pub async fn audit(
    builder: &ClientBuilder,
    address: &str,
    principal: &str,
    with_refusals: bool,
) -> Result<AuditReply, Error> {
    let call = OperatorCall { purpose: "audit permissions", changes: false, longer: Duration::ZERO };
    let request = |deadline_ms| AuditRequest { principal: principal.to_owned(), deadline_ms, with_refusals };
    let send = |channel, request| async { AccessClient::new(channel).audit(request).await };
    call.make(builder, address, request, send).await
}
