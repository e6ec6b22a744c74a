//! What a proxy does when replicas are slow, fail or change hands. The clock is paused, so the times are exact.

use std::time::Duration;

use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::replicas::{LEASE_MS, Lab, ended, open_stream};
use crate::raw::Stream;

/// Sends a KeepAlive, and returns its lease: 0 if it fails, and `None` if the stream ends. The proxy must never be silent
/// for as long as a client waits.
async fn renew(stream: &mut Stream) -> Option<u32> {
    stream.keep_alive();
    loop {
        let reply = timeout(Duration::from_millis(900), stream.replies.message()).await;
        let reply = reply.expect("a sign of life").unwrap()?;
        if reply.lease_ms > 0 || reply.keep_alive_failed {
            return Some(reply.lease_ms);
        }
    }
}

/// Guarantee S-7: a replica takes up to 2 s, and is 300 ms away.
#[tokio::test(start_paused = true)]
async fn a_slow_renewal_gets_its_lease() {
    let lab = Lab::start().await;
    let (mut stream, replica) = lab.open().await;
    lab.change(&[replica], |script| script.delay = Duration::from_millis(2_300));
    for _ in 0..6 {
        assert_eq!(renew(&mut stream).await, Some(LEASE_MS));
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_leaves_a_failing_replica_for_a_better_one() {
    for (delay, leases) in [(0, &[Some(0), None][..]), (60, &[None])] {
        let lab = Lab::start().await;
        let (mut stream, replica) = lab.open().await;
        lab.change(&[replica], |script| (script.renews, script.delay) = (false, Duration::from_secs(delay)));
        for lease in leases {
            assert_eq!(renew(&mut stream).await, *lease);
        }
        assert!(lab.open().await.1 != replica && lab.open().await.1 != replica);
    }
}

#[tokio::test(start_paused = true)]
async fn sessions_stay_while_no_replica_renews_leases() {
    let lab = Lab::start().await;
    let mut streams = [lab.open().await.0, lab.open().await.0];
    lab.change(&[1, 2], |script| (script.renews, script.delay) = (false, Duration::from_secs(2)));
    for _ in 0..4 {
        assert_eq!(join_all(streams.iter_mut().map(renew)).await, [Some(0); 2]);
    }
    lab.change(&[1, 2], |script| script.renews = true);
    assert_eq!(join_all(streams.iter_mut().map(renew)).await, [Some(LEASE_MS); 2]);
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_lags_loses_only_the_sessions_that_need_it_meanwhile() {
    let lab = Lab::start().await;
    let ((mut early, replica), _, (mut late, same)) = (lab.open().await, lab.open().await, lab.open().await);
    assert_eq!(replica, same);
    lab.change(&[3 - replica], |script| script.term = 2);
    sleep(Duration::from_millis(1_500)).await;
    assert_eq!(renew(&mut early).await, None);
    lab.change(&[replica], |script| script.term = 2);
    sleep(Duration::from_millis(10)).await;
    assert_eq!(renew(&mut late).await, Some(LEASE_MS));
}

/// As after the failure of a replica. Those that get no turn are told so before the client's own limit of 3 s.
#[tokio::test(start_paused = true)]
async fn a_crowd_connects_through_slow_replicas_without_timeouts() {
    let lab = Lab::start().await;
    lab.change(&[1, 2], |script| script.delay = Duration::from_secs(2));
    let crowd = timeout(Duration::from_secs(3), join_all((0..520).map(|_| lab.try_open("")))).await;
    let heads: Vec<_> = crowd.expect("in time").into_iter().map(|opened| opened.unwrap().1).collect();
    let refusals: Vec<_> = heads.iter().filter_map(|head| Some(head.ended.as_ref()?.code())).collect();
    assert_eq!(refusals, [Code::Overloaded; 8]);
}

#[tokio::test(start_paused = true)]
async fn the_last_reply_reaches_a_client_that_has_finished_sending() {
    let lab = Lab::start().await;
    let Stream { requests, mut replies, .. } = lab.open().await.0;
    requests.send(v1::SessionRequest { end: true, ..Default::default() }).unwrap();
    drop(requests);
    assert_eq!(replies.message().await.unwrap().and_then(|reply| reply.ended), Some(ended()));
    assert_eq!(replies.message().await.unwrap(), None);
}

/// Guarantee S-9: the higher term of the other cell must not make the own replica look outdated either.
#[tokio::test(start_paused = true)]
async fn a_proxy_stays_with_its_cell() {
    let lab = Lab::start().await;
    let (mut stream, own) = lab.open().await;
    lab.change(&[3 - own], |script| (script.cell, script.term) = ("staging", 50));
    let refusal = lab.try_open("").await.err().expect("it is the turn of the other address");
    assert!(refusal.message().contains("staging"), "{refusal}");
    sleep(Duration::from_secs(5)).await;
    assert_eq!(renew(&mut stream).await, Some(LEASE_MS));
    for _ in 0..2 {
        assert_eq!(lab.open().await.1, own);
        assert_eq!(
            lab.client.clone().status(v1::StatusRequest::default()).await.unwrap().get_ref().cell,
            "prod"
        );
    }
    let (_, head) = lab.try_open("staging").await.unwrap();
    assert_eq!(head.ended.map(|failure| failure.code()), Some(Code::Unavailable));
    lab.change(&[3 - own], |script| (script.cell, script.term) = ("prod", 1));
    sleep(Duration::from_secs(2)).await;
    assert_ne!(lab.open().await.1, lab.open().await.1, "the address is used again");
}

/// Guarantee S-9: the address has just changed hands, and the proxy has not checked it again yet.
#[tokio::test(start_paused = true)]
async fn an_older_replica_of_another_cell_expires_no_session_and_answers_no_call() {
    for resumes in [true, false] {
        let lab = Lab::start().await;
        let resume = v1::OpenSession { session: 1, ..lab.open().await.0.open };
        let (_, head) = open_stream(&lab.client, resume.clone()).await.unwrap();
        assert_eq!(head.ended.map(|failure| failure.code()), Some(Code::SessionExpired));
        lab.change(&[1, 2], |script| script.cell = "staging");
        sleep(Duration::from_millis(10)).await;
        let refusal = match resumes {
            true => open_stream(&lab.client, resume).await.err(),
            false => lab.client.clone().call(v1::CallRequest::default()).await.err(),
        };
        assert!(refusal.as_ref().is_some_and(|it| it.message().contains("staging")), "{refusal:?}");
    }
}

/// Guarantee S-7: a replica whose clock has jumped ahead takes every token for expired.
#[tokio::test(start_paused = true)]
async fn a_client_is_refused_only_if_all_replicas_refuse_it() {
    let lab = Lab::start().await;
    lab.change(&[1], |script| script.accepts_tokens = false);
    assert_eq!([lab.open().await.1, lab.open().await.1], [2, 2]);
    lab.change(&[2], |script| script.accepts_tokens = false);
    assert_eq!(lab.try_open("").await.err().map(|status| status.code()), Some(tonic::Code::Unauthenticated));
}
