//! The services Cluster and Maintenance.

use bramah_server::{Server, ServerConfig};

use super::*;
use crate::raw::{config_of, member};

#[tokio::test]
async fn members_are_listed_added_as_learners_and_removed() {
    let (cell, replicas, _) = three().await;
    let etcd = &replicas[0];
    let listed = etcd.must(methods::MEMBER_LIST, pb::MemberListRequest { linearizable: true }).await.members;
    let urls = cell.addresses().into_iter().map(|address| vec![format!("http://{address}")]);
    assert!(listed.iter().map(|member| member.client_ur_ls.clone()).eq(urls), "{listed:?}");
    let add = |url: String| pb::MemberAddRequest { peer_ur_ls: vec![url], is_learner: false };
    assert_eq!(etcd.call(methods::MEMBER_ADD, add("nowhere".into())).await, Err(Status::BAD_MEMBER_URLS));
    assert_eq!(etcd.call(methods::MEMBER_PROMOTE, pb::MemberId { id: 1 }).await, Err(Status::NOT_A_LEARNER));
    assert_eq!(
        etcd.call(methods::MEMBER_REMOVE, pb::MemberId { id: 4 }).await,
        Err(Status::MEMBER_NOT_FOUND)
    );
    // Another host on loopback, so that the port below is no member's. The number of a removed member is not used again.
    let url = format!("http://{}", member().peer_address.replace("127.0.0.1", "127.0.0.2"));
    for id in [4, 5] {
        let added = etcd.must(methods::MEMBER_ADD, add(url.clone())).await;
        assert!(added.member.is_some_and(|new| new.id == id && new.is_learner));
        etcd.must(methods::MEMBER_REMOVE, pb::MemberId { id }).await;
    }
}

#[tokio::test]
async fn a_learner_that_has_joined_is_promoted() {
    let (_replica, etcd) = alone().await;
    let members = async || etcd.must(methods::MEMBER_LIST, pb::MemberListRequest::default()).await.members;
    let join = vec![members().await[0].peer_ur_ls[0].replace("http://", "")];
    let mut new = member();
    new.peer_address = new.peer_address.replace("127.0.0.1", "127.0.0.2");
    let peer_ur_ls = vec![format!("http://{}", new.peer_address)];
    etcd.must(methods::MEMBER_ADD, pb::MemberAddRequest { peer_ur_ls, is_learner: true }).await;
    let folder = tempfile::tempdir().unwrap();
    let config = config_of(folder.path(), 2, &[(2, new)]);
    let _joined =
        Server::start(ServerConfig { members: Vec::new(), bootstrap: false, join, ..config }).await.unwrap();
    until(async || {
        // It is refused until the learner has caught up.
        let _ = etcd.call(methods::MEMBER_PROMOTE, pb::MemberId { id: 2 }).await;
        members().await.get(1).is_some_and(|member| !member.is_learner)
    })
    .await;
    until(async || etcd.call(methods::PUT, put("a", "")).await.is_ok()).await;
}

#[tokio::test]
async fn the_leader_hands_over_to_a_voter() {
    let (_cell, replicas, _) = three().await;
    // A busy machine may have an election in between.
    until(async || {
        let leader = replicas[0].leader().await;
        let (follower, to) = ((leader + 1) % 3, |target_id| pb::MoveLeaderRequest { target_id });
        replicas[follower].call(methods::MOVE_LEADER, to(1)).await == Err(Status::NOT_LEADER)
            && replicas[leader].call(methods::MOVE_LEADER, to(9)).await == Err(Status::BAD_TRANSFEREE)
            && replicas[leader].call(methods::MOVE_LEADER, to(follower as u64 + 1)).await.is_ok()
            && replicas[leader].leader().await == follower
    })
    .await;
}

#[tokio::test]
async fn an_alarm_refuses_puts_until_it_is_disarmed() {
    let (_replica, etcd) = alone().await;
    let alarm = async |action| {
        etcd.must(methods::ALARM, pb::AlarmRequest { action, member_id: 1, alarm: 1 }).await.alarms.len()
    };
    assert_eq!([alarm(0).await, alarm(1).await, alarm(0).await], [0, 1, 1]);
    assert_eq!(etcd.refusal(methods::PUT, put("a", "")).await, "etcdserver: mvcc: database space exceeded");
    assert_eq!([alarm(2).await, alarm(0).await], [1, 0]);
    etcd.put("a", "").await;
}
