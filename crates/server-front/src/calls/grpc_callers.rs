//! Who sent a gRPC call, and failures as its status.

use bramah_machine::Principal;
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use tonic::{Request, Status};

use crate::audit::Sender;
use crate::calls::Front;
use crate::identity::authenticator::{Identity, bearer_token};
use crate::transport::connection::Connection;

pub fn identify<T>(front: &Front, request: &Request<T>) -> Result<(Identity, Sender), v1::Failure> {
    let connection = Connection::of(request.extensions());
    let token = bearer_token(request.metadata().as_ref())?;
    let identity = front.authenticator.identify(token, &connection.certified)?;
    let sender = Sender {
        principal: identity.principal.clone(),
        address: Some(connection.remote),
        ..Sender::default()
    };
    Ok((identity, sender))
}

/// For calls that everybody may make, unless the replica refuses anonymous callers. If it does not, a caller with a wrong proof
/// counts as anonymous.
pub fn refuse_strangers<T>(front: &Front, request: &Request<T>) -> Result<Principal, Status> {
    let certified = &Connection::of(request.extensions()).certified;
    let token = bearer_token(request.metadata().as_ref());
    match token.and_then(|token| front.authenticator.identify_monitor(token, certified)) {
        Ok(identity) => Ok(identity.principal),
        Err(failure) if front.authenticator.requires_identity() => Err(status(failure)),
        Err(_) => Ok(Principal::anonymous()),
    }
}

pub fn status(failure: v1::Failure) -> Status {
    let code = match failure.code() {
        Code::Unauthenticated => tonic::Code::Unauthenticated,
        Code::PermissionDenied => tonic::Code::PermissionDenied,
        Code::NotFound => tonic::Code::NotFound,
        Code::DeadlineExceeded => tonic::Code::DeadlineExceeded,
        Code::Overloaded => tonic::Code::ResourceExhausted,
        _ => tonic::Code::Unavailable,
    };
    Status::new(code, failure.message)
}
