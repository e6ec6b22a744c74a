//! The service that tells administrators who may do what.

use std::sync::Arc;

use bramah_machine::internal::access::{Store, entitlements, may_learn};
use bramah_machine::{Principal, Refusal, Right, State};
use bramah_server_front::calls::Front;
use bramah_server_front::grpc_callers::{identify, status};
use bramah_server_front::translate::{deadline, refused};
use bramah_wire::access::access_server::Access;
use bramah_wire::access::{self, AuditReply, AuditRequest, Entitlement};
use tonic::{Request, Response, Status};

/// How much of a reply one store may take, and what an entitlement takes besides its name.
const STORE_BYTES: usize = 1 << 20;
const ENTITLEMENT_BYTES: usize = 16;

pub(crate) struct AccessService(pub(crate) Arc<Front>);

#[tonic::async_trait]
impl Access for AccessService {
    async fn audit(&self, request: Request<AuditRequest>) -> Result<Response<AuditReply>, Status> {
        let front = &self.0;
        let (caller, _) = identify(front, &request).map_err(status)?;
        let deadline = deadline(request.get_ref().deadline_ms);
        let principal = match &*request.get_ref().principal {
            "" => Principal::anonymous(),
            name => {
                Principal::named(name).map_err(|refusal| Status::invalid_argument(refusal.to_string()))?
            }
        };
        front.read_barrier_for(&caller, deadline).await.map_err(status)?;
        let reading = front
            .admission
            .long_reads
            .run(&front.cell, deadline, move |state| audit(state, &caller.principal, &principal));
        let audited = reading.await.map_err(|error| status(error.into()))?;
        let reply = audited.map_err(|refusal| status(refused(&refusal)))?;
        Ok(Response::new(AuditReply { requires_identity: front.authenticator.requires_identity(), ..reply }))
    }
}

fn audit(state: &State, caller: &Principal, principal: &Principal) -> Result<AuditReply, Refusal> {
    state.permissions(caller).permit_administration()?;
    let mut reply = AuditReply::default();
    for store in Store::ALL {
        let name = match store {
            Store::Tree => access::Store::Tree,
            Store::Etcd => access::Store::Etcd,
            Store::Consul => access::Store::Consul,
        };
        let mut bytes = 0;
        for found in entitlements(state, principal, store) {
            bytes += ENTITLEMENT_BYTES + found.part.len();
            if bytes > STORE_BYTES || !may_learn(state, caller, &found) {
                reply.incomplete = true;
                continue;
            }
            reply.entitlements.push(Entitlement {
                store: name.into(),
                read: found.rights.contains(&Right::Read),
                write: found.rights.contains(&Right::Write),
                administer: found.rights.contains(&Right::ChangeAcl),
                part: found.part,
            });
        }
    }
    Ok(reply)
}
