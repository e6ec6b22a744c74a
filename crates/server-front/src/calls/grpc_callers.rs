//! Who sent a gRPC call, and failures as its status.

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

/// For calls that everybody may make, unless the replica refuses anonymous callers.
pub fn refuse_strangers<T>(front: &Front, request: &Request<T>) -> Result<(), Status> {
    if front.authenticator.requires_identity() {
        let token = bearer_token(request.metadata().as_ref()).map_err(status)?;
        let connection = Connection::of(request.extensions());
        front.authenticator.identify_monitor(token, &connection.certified).map_err(status)?;
    }
    Ok(())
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
