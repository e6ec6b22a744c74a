//! The service Cluster. The id of a member is the number of its replica.

use bramah_cell::{Change, ChangeError, Member, ReplicaId};
use bramah_etcd::{Code, Status, pb};
use bramah_server_front::audit;
use bramah_server_front::etcd::CALL_LIMIT;
use http::Uri;
use tokio::time::Instant;

use crate::audit::sender;
use crate::messages::failures;
use crate::service::Handler;

/// How many numbers a new member tries, because those of removed members are never used again.
const NUMBERS_TRIED: u64 = 100;

const NOT_AN_ADMINISTRATOR: Status = Status::of(
    Code::PermissionDenied,
    "etcdserver: permission denied: changing the members needs the right to change the ACL of /",
);

impl Handler {
    /// As in etcd, every user may list the members. Without Auth everybody may, as in the status of a replica.
    pub(crate) async fn list_members(
        &self,
        request: pb::MemberListRequest,
    ) -> Result<pb::MembersResponse, Status> {
        if request.linearizable {
            self.etcd.barrier().await?;
        }
        if self.cell().read(|state| state.keyspace().auth().is_enabled()) {
            self.permit(|_| Ok(())).await?;
        }
        Ok(self.members())
    }

    /// A caller at `etcd.listen` gets that port of each member, because a firewall may close the other one.
    fn client_address(&self, id: ReplicaId, member: &Member) -> String {
        if self.caller.is_at_etcd_port
            && let Some((host, _)) = member.client_address.rsplit_once(':')
            && let port @ 1.. =
                self.etcd.overview.etcd_port_of(id).unwrap_or(self.etcd.front.sources.etcd_port)
        {
            return format!("{host}:{port}");
        }
        member.client_address.clone()
    }

    fn members(&self) -> pb::MembersResponse {
        let scheme = if self.etcd.tls { "https" } else { "http" };
        let members = self.cell().members().into_iter().map(|(id, member, votes)| pb::Member {
            id,
            name: format!("replica-{id}"),
            peer_ur_ls: vec![format!("{scheme}://{}", member.peer_address)],
            client_ur_ls: vec![format!("{scheme}://{}", self.client_address(id, &member))],
            is_learner: !votes,
        });
        pb::MembersResponse { header: Some(self.etcd.header(0)), members: members.collect() }
    }

    /// A new member is always a learner. Its port for clients is taken to be the one below that for peers, as both etcd
    /// and Bramah have it by default.
    pub(crate) async fn add_member(
        &self,
        request: pb::MemberAddRequest,
    ) -> Result<pb::MemberAddResponse, Status> {
        let (host, port) = peer_address(&request.peer_ur_ls)?;
        let member =
            Member { peer_address: format!("{host}:{port}"), client_address: format!("{host}:{}", port - 1) };
        self.permit_changing_members().await?;
        let highest = self.cell().members().iter().map(|(id, ..)| *id).max().unwrap_or(0);
        let is_taken = |error: &ChangeError| {
            matches!(error.cause(), ChangeError::Removed { .. } | ChangeError::Exists { .. })
        };
        for id in (1..=NUMBERS_TRIED).map(|step| highest.saturating_add(step)) {
            match self.change_members("add_member", id, Change::Add { id, member: member.clone() }).await {
                Ok(pb::MembersResponse { header, members }) => {
                    let member = members.iter().find(|new| new.id == id).cloned();
                    return Ok(pb::MemberAddResponse { header, member, members });
                }
                Err(error) if is_taken(&error) => {}
                Err(error) => return Err(failures::of_change(&error)),
            }
        }
        Err(Status::of(
            Code::FailedPrecondition,
            "no free replica number was found; choose one with `bramah member add`",
        ))
    }

    pub(crate) async fn remove_member(&self, request: pb::MemberId) -> Result<pb::MembersResponse, Status> {
        let id = request.id;
        self.change_member("remove_members", id, |_, _| Ok(Change::Remove { ids: [id].into() })).await
    }

    pub(crate) async fn promote_member(&self, request: pb::MemberId) -> Result<pb::MembersResponse, Status> {
        let id = request.id;
        let promote = |_, votes| {
            if votes { Err(Status::NOT_A_LEARNER) } else { Ok(Change::Promote { ids: [id].into() }) }
        };
        self.change_member("promote_members", id, promote).await
    }

    pub(crate) async fn update_member(
        &self,
        request: pb::MemberUpdateRequest,
    ) -> Result<pb::MembersResponse, Status> {
        let id = request.id;
        let (host, port) = peer_address(&request.peer_ur_ls)?;
        let update = |old, _| {
            Ok(Change::SetAddress { id, member: Member { peer_address: format!("{host}:{port}"), ..old } })
        };
        self.change_member("set_member_address", id, update).await
    }

    /// Makes the change for an existing member, which depends on its addresses and whether it votes.
    async fn change_member(
        &self,
        operation: &'static str,
        id: ReplicaId,
        change: impl FnOnce(Member, bool) -> Result<Change, Status>,
    ) -> Result<pb::MembersResponse, Status> {
        self.permit_changing_members().await?;
        let found = self.cell().members().into_iter().find(|(other, ..)| *other == id);
        let (_, member, votes) = found.ok_or(Status::MEMBER_NOT_FOUND)?;
        let changed = self.change_members(operation, id, change(member, votes)?).await;
        changed.map_err(|error| failures::of_change(&error))
    }

    async fn change_members(
        &self,
        operation: &'static str,
        id: ReplicaId,
        change: Change,
    ) -> Result<pb::MembersResponse, ChangeError> {
        Box::pin(self.cell().change_members(change, Instant::now() + CALL_LIMIT)).await?;
        let change = audit::Change { operation, members: vec![id], ..Default::default() };
        self.etcd.front.observer.done(&sender(&self.caller), change);
        // A replica that was itself removed never sees the change.
        let limit = if id == self.cell().replica() { CALL_LIMIT / 10 } else { CALL_LIMIT / 2 };
        let _ = self.etcd.front.read_barrier(Instant::now() + limit).await;
        Ok(self.members())
    }

    /// The members concern the whole cell, so the caller must administer both the keyspace and the tree.
    pub(crate) async fn permit_changing_members(&self) -> Result<(), Status> {
        self.administered().await?;
        self.permit_administering_tree()
    }

    pub(crate) fn permit_administering_tree(&self) -> Result<(), Status> {
        let principal = &self.caller.identity.principal;
        let may = self.cell().read(|state| state.permissions(principal).permit_administration());
        may.map_err(|_| NOT_AN_ADMINISTRATOR)
    }
}

/// The host and the port of the only URL.
fn peer_address(urls: &[String]) -> Result<(String, u16), Status> {
    let [url] = urls else { return Err(Status::BAD_MEMBER_URLS) };
    let url = url.parse::<Uri>().ok().filter(|url| matches!(url.scheme_str(), Some("http" | "https")));
    let address =
        url.and_then(|url| Some((url.host()?.to_owned(), url.port_u16().filter(|port| *port > 1)?)));
    address.ok_or(Status::BAD_MEMBER_URLS)
}
