//! What a principal may do in each store, however it has got the right (guarantee A-11).

use bramah_machine::internal::access::{Store, entitlements, manages_cell, may_learn, may_learn_own};
use bramah_machine::{Principal, Refusal, Right, State};
use bramah_wire::access::{self, AuditReply, Entitlement};

/// How much of a reply one store may take, and what an entitlement takes besides its name.
const STORE_BYTES: usize = 1 << 20;
const ENTITLEMENT_BYTES: usize = 16;

/// The entitlements of a principal, for itself or for an administrator. This may go through the whole tree.
pub fn audit(state: &State, caller: &Principal, principal: &Principal) -> Result<AuditReply, Refusal> {
    let administration = state.permissions(caller).permit_administration();
    let is_administrator = administration.is_ok();
    let is_own = is_same(caller, principal);
    if !is_own {
        administration?;
    }
    let mut reply = AuditReply::default();
    for store in Store::ALL {
        let mut bytes = 0;
        for found in entitlements(state, principal, store) {
            let is_shown = (is_administrator && may_learn(state, caller, &found))
                || (is_own && may_learn_own(state, caller, &found));
            if !is_shown {
                // Even the flag would tell a principal that something is hidden from it.
                reply.incomplete |= is_administrator;
                continue;
            }
            bytes += ENTITLEMENT_BYTES + found.part.len();
            if bytes > STORE_BYTES {
                reply.incomplete = true;
                continue;
            }
            reply.entitlements.push(Entitlement {
                store: on_wire(store).into(),
                read: found.rights.contains(&Right::Read),
                write: found.rights.contains(&Right::Write),
                administer: found.rights.contains(&Right::ChangeAcl),
                part: found.part,
            });
        }
    }
    Ok(reply)
}

/// Refusals name keys, so they are hidden where everybody is an administrator, and only etcd's Auth tells callers apart.
pub fn may_learn_refusals(state: &State, caller: &Principal, principal: &Principal) -> bool {
    is_same(caller, principal) || manages_cell(state, caller)
}

/// Anonymous callers are not one principal.
fn is_same(caller: &Principal, principal: &Principal) -> bool {
    caller == principal && !caller.name().is_empty()
}

pub(super) fn on_wire(store: Store) -> access::Store {
    match store {
        Store::Tree => access::Store::Tree,
        Store::Etcd => access::Store::Etcd,
        Store::Consul => access::Store::Consul,
    }
}
