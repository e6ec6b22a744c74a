//! The services Lock and Election.

use tokio::task::JoinHandle;

use super::*;

/// Asks for the lock `l`, and returns once this many keys wait for it or hold it.
async fn queued(etcd: &Etcd, lease: i64, keys: i64) -> JoinHandle<Result<pb::LockResponse, Status>> {
    let own = etcd.clone();
    let locking =
        tokio::spawn(
            async move { own.call(methods::LOCK, pb::LockRequest { name: bytes("l"), lease }).await },
        );
    until(async || etcd.count("l/").await == keys).await;
    locking
}

#[tokio::test]
async fn a_lock_passes_in_order_and_skips_those_that_gave_up_or_lost_their_lease() {
    let (_replica, etcd) = alone().await;
    let mut waiting = Vec::new();
    for id in 26..=29 {
        etcd.must(methods::LEASE_GRANT, pb::LeaseGrantRequest { ttl: 600, id }).await;
        waiting.push(queued(&etcd, id, id - 25).await);
    }
    let [first, gives_up, expires, last] = waiting.try_into().unwrap();
    let key = first.await.unwrap().unwrap().key;
    assert_eq!(key, "l/1a");
    gives_up.abort();
    etcd.must(methods::LEASE_REVOKE, pb::LeaseId { id: 28 }).await;
    assert_eq!(expires.await.unwrap().unwrap_err().message, "mutex: session is expired");
    until(async || etcd.count("l/").await == 2).await;
    assert!(!last.is_finished());
    etcd.must(methods::UNLOCK, pb::UnlockRequest { key }).await;
    assert_eq!(last.await.unwrap().unwrap().key, "l/1d");
}

#[tokio::test]
async fn a_cancelled_call_does_not_take_the_place_of_its_retry() {
    let (_replica, etcd) = alone().await;
    let (holder, lease) = (etcd.grant(600).await, etcd.grant(600).await);
    queued(&etcd, holder, 1).await.await.unwrap().unwrap();
    let first = queued(&etcd, lease, 2).await;
    let mut changes = etcd.watch(watch_of("l/", 0)).await;
    let retry = queued(&etcd, lease, 2).await;
    changes.next().await;
    first.abort();
    assert!(first.await.is_err());
    etcd.must(methods::LEASE_REVOKE, pb::LeaseId { id: holder }).await;
    retry.await.unwrap().unwrap();
    assert_eq!(etcd.count("l/").await, 1);
}

#[tokio::test]
async fn observers_see_each_leader_and_each_value_that_it_proclaims() {
    let (_replica, etcd) = alone().await;
    let election = || pb::LeaderRequest { name: bytes("e") };
    assert_eq!(etcd.refusal(methods::LEADER, election()).await, "election: no leader");
    let campaign = async |value| {
        let request =
            pb::CampaignRequest { name: bytes("e"), lease: etcd.grant(600).await, value: bytes(value) };
        etcd.must(methods::CAMPAIGN, request).await.leader
    };
    let proclaim = pb::ProclaimRequest { leader: campaign("one").await, value: bytes("two") };
    let mut observed = etcd.0.download(methods::OBSERVE, &election()).await.unwrap();
    let mut next = async || in_time(observed.next()).await.unwrap().unwrap().kv.unwrap().value;
    assert_eq!(next().await, "one");
    let resigning = async {
        until(async || etcd.count("e/").await == 2).await;
        let leader = proclaim.leader.clone().map(|leader| pb::LeaderKey { lease: 0, ..leader });
        etcd.must(methods::PROCLAIM, pb::ProclaimRequest { leader, ..proclaim.clone() }).await;
        assert!(etcd.must(methods::RANGE, prefix("e/")).await.kvs.iter().all(|key| key.lease != 0));
        etcd.must(methods::RESIGN, proclaim.clone()).await;
    };
    tokio::join!(campaign("three"), resigning);
    assert_eq!([next().await, next().await], ["two", "three"]);
    assert_eq!(etcd.refusal(methods::PROCLAIM, proclaim).await, "election: not leader");
}

/// The older call wins, and the newer one, which has written the key last, is cancelled then.
#[tokio::test]
async fn a_granted_call_protects_its_key_from_a_later_twin() {
    let (_replica, etcd) = alone().await;
    let (holder, lease) = (etcd.grant(600).await, etcd.grant(600).await);
    queued(&etcd, holder, 1).await.await.unwrap().unwrap();
    let first = queued(&etcd, lease, 2).await;
    let key = format!("l/{lease:x}");
    let twin =
        etcd.must(methods::PUT, pb::PutRequest { lease, ..put(&key, "") }).await.header.unwrap().revision;
    etcd.must(methods::LEASE_REVOKE, pb::LeaseId { id: holder }).await;
    first.await.unwrap().unwrap();
    assert!(etcd.must(methods::RANGE, prefix(&key)).await.kvs[0].mod_revision > twin);
}
