//! Takes a call to its service, and counts it.

use std::sync::Arc;

use bramah_etcd::framing::decode;
use bramah_etcd::{Code, Method, Status, pb};
use bramah_machine::keyspace::{AuthChange, KeyRange};
use bramah_server_front::admission::callers::Source;
use bramah_server_front::connection::Connection;
use bramah_server_front::reports::metrics::{CountedCall, RequestKind, RequestOutcome};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use http::HeaderMap;

use crate::caller::Caller;
use crate::messages::exchange::{Answer, Requests};
use crate::messages::{failures, translate};
use crate::service::{Etcd, Handler};

impl Etcd {
    /// Answers a call that came with these headers on this connection.
    pub(crate) async fn call(
        self: &Arc<Self>,
        method: Method,
        headers: &HeaderMap,
        connection: &Connection,
        requests: Requests,
    ) -> Result<Answer, Status> {
        let arrival = self.front.observer.arrival();
        let counted = self.counts.begin(method);
        let answer = async {
            let handler =
                Handler { etcd: Arc::clone(self), caller: self.identify(headers, connection).await? };
            self.front.admission.callers.count(source(&handler.caller, method, connection), 1);
            handler.admit(method).await?;
            let request = match method {
                Method::Watch => return Ok(handler.watch(requests.peeked().await?)),
                Method::LeaseKeepAlive => return Ok(handler.keep_alive(requests)),
                _ => requests.only(self.options.max_request_bytes).await?,
            };
            let asked = request.clone();
            let answer = match method {
                Method::Range => handler.range(decode(request)?).await,
                Method::Put => handler.step(translate::put(decode(request)?)?).await,
                Method::DeleteRange => handler.step(translate::delete(decode(request)?)?).await,
                Method::Txn => handler.txn(decode(request)?).await,
                // Boxed, so that the future of the frequent calls stays small.
                _ => Box::pin(handler.rare_call(method, request)).await,
            };
            if answer.as_ref().is_err_and(|status| status.code == Code::PermissionDenied) {
                handler.note_denied(method, asked);
            }
            answer
        };
        let answer = answer.await.map_err(|status| self.explained(status));
        if let Some(kind) = kind_of(method) {
            arrival.count_now(kind, answer.as_ref().err().map_or(RequestOutcome::Ok, failures::outcome));
        }
        match answer {
            Ok(Answer::Pieces(pieces)) => Ok(Answer::Pieces(counted_at_end(pieces, counted))),
            answer => {
                counted.end(answer.as_ref().err().map_or(Code::Ok, |status| status.code));
                answer
            }
        }
    }
}

impl Handler {
    async fn rare_call(&self, method: Method, request: Bytes) -> Result<Answer, Status> {
        Ok(match method {
            Method::RangeStream => self.range_stream(decode(request)?).await?,
            Method::Compact => Answer::of(&self.compact(decode(request)?).await?),
            Method::LeaseGrant => Answer::of(&self.grant(decode(request)?).await?),
            Method::LeaseRevoke => Answer::of(&self.revoke(decode(request)?).await?),
            Method::LeaseTimeToLive => Answer::of(&self.time_to_live(decode(request)?).await?),
            Method::LeaseLeases => Answer::of(&self.leases().await?),
            Method::MemberAdd => Answer::of(&self.add_member(decode(request)?).await?),
            Method::MemberRemove => Answer::of(&self.remove_member(decode(request)?).await?),
            Method::MemberUpdate => Answer::of(&self.update_member(decode(request)?).await?),
            Method::MemberList => Answer::of(&self.list_members(decode(request)?).await?),
            Method::MemberPromote => Answer::of(&self.promote_member(decode(request)?).await?),
            Method::Alarm => Answer::of(&self.alarm(decode(request)?).await?),
            Method::Status => Answer::of(&self.status()?),
            Method::Defragment => Answer::of(&self.defragment().await?),
            Method::Hash => {
                let pb::HashResponse { header, hash, .. } = self.hash_kv(Default::default()).await?;
                Answer::of(&pb::HashResponse { header, hash, ..Default::default() })
            }
            Method::HashKv => Answer::of(&self.hash_kv(decode(request)?).await?),
            Method::Snapshot => self.snapshot().await?,
            Method::MoveLeader => Answer::of(&self.move_leader(decode(request)?).await?),
            Method::Import => Answer::of(&self.import(decode(request)?).await?),
            Method::AuthStatus => Answer::of(&self.auth_status().await?),
            Method::Authenticate => Answer::of(&self.authenticate(decode(request)?).await?),
            Method::UserAdd => Answer::of(&self.add_user(decode(request)?).await?),
            Method::UserGet => Answer::of(&self.user(decode(request)?).await?),
            Method::UserList => Answer::of(&self.users().await?),
            Method::UserChangePassword => Answer::of(&self.change_password(decode(request)?).await?),
            Method::RoleGet => Answer::of(&self.role(decode(request)?).await?),
            Method::RoleList => Answer::of(&self.roles().await?),
            Method::RoleGrantPermission => Answer::of(&self.grant_permission(decode(request)?).await?),
            Method::Lock => Answer::of(&self.lock(decode(request)?).await?),
            Method::Unlock => Answer::of(&self.unlock(decode(request)?).await?),
            Method::Campaign => Answer::of(&self.campaign(decode(request)?).await?),
            Method::Proclaim => Answer::of(&self.proclaim(decode(request)?).await?),
            Method::Leader => Answer::of(&self.leader(decode(request)?).await?),
            Method::Observe => self.observe(decode(request)?).await?,
            Method::Resign => Answer::of(&self.resign(decode(request)?).await?),
            _ => Answer::of(&self.change_auth(plain_auth_change(method, request)?).await?),
        })
    }
}

fn counted_at_end(
    mut pieces: BoxStream<'static, Result<Bytes, Status>>,
    counted: CountedCall,
) -> BoxStream<'static, Result<Bytes, Status>> {
    let mut counted = Some(counted);
    Box::pin(stream::poll_fn(move |context| {
        pieces.poll_next_unpin(context).map(|next| {
            if let Some(counted) = counted.take_if(|_| !matches!(next, Some(Ok(_)))) {
                counted.end(
                    next.as_ref().and_then(|last| last.as_ref().err()).map_or(Code::Ok, |status| status.code),
                );
            }
            next
        })
    }))
}

/// The calls of Auth that need nothing but the state machine.
fn plain_auth_change(method: Method, request: Bytes) -> Result<AuthChange, Status> {
    Ok(match method {
        Method::AuthEnable => AuthChange::Enable,
        Method::AuthDisable => AuthChange::Disable,
        Method::UserDelete => AuthChange::DeleteUser { name: decode::<pb::Name>(request)?.name },
        Method::UserGrantRole => {
            let pb::GrantRoleRequest { user, role } = decode(request)?;
            AuthChange::GrantRole { user, role }
        }
        Method::UserRevokeRole => {
            let pb::RevokeRoleRequest { name, role } = decode(request)?;
            AuthChange::RevokeRole { user: name, role }
        }
        Method::RoleAdd => AuthChange::AddRole { name: decode::<pb::Name>(request)?.name },
        Method::RoleDelete => AuthChange::DeleteRole { name: decode::<pb::RoleName>(request)?.role },
        Method::RoleRevokePermission => {
            let pb::RevokePermissionRequest { role, key, range_end } = decode(request)?;
            AuthChange::RevokePermission { role, range: KeyRange { start: key, end: range_end } }
        }
        _ => {
            return Err(Status::new(Code::Unimplemented, format_args!("unknown method {}", method.path())));
        }
    })
}

fn source<'a>(caller: &'a Caller, method: Method, connection: &Connection) -> Source<'a> {
    let kind = match method {
        Method::Watch | Method::Observe => "watch",
        Method::LeaseKeepAlive => RequestKind::KeepAlive.name(),
        _ => kind_of(method).unwrap_or(RequestKind::Lock).name(),
    };
    Source {
        principal: &caller.identity.principal,
        user: caller.user(),
        address: connection.remote.ip(),
        protocol: "etcd",
        kind,
    }
}

/// How the metrics count a call. Calls that wait for other clients are left out, because they say nothing of speed.
fn kind_of(method: Method) -> Option<RequestKind> {
    match method {
        Method::Watch | Method::LeaseKeepAlive | Method::Lock | Method::Campaign | Method::Observe => None,
        Method::Range | Method::LeaseTimeToLive | Method::Leader | Method::Status | Method::MemberList => {
            Some(RequestKind::Read)
        }
        Method::RangeStream | Method::LeaseLeases => Some(RequestKind::List),
        Method::Put | Method::DeleteRange | Method::LeaseGrant | Method::LeaseRevoke => {
            Some(RequestKind::Write)
        }
        Method::Txn => Some(RequestKind::Transaction),
        Method::Unlock | Method::Proclaim | Method::Resign => Some(RequestKind::Lock),
        _ => Some(RequestKind::Administration),
    }
}
