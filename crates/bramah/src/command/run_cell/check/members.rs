//! Asks the other members, at their ports for peers and for clients, and compares what they say.

use std::io;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bramah_client::transport::Tcp;
use bramah_client::{ClientBuilder, ReplicaStatus};
use bramah_server::probe::{PeerAnswer, PeerProbe, Standing};
use futures_util::future::join_all;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use super::finding::{Finding, Verdict, time};
use crate::settings::{MemberAddresses, Settings};

/// How often the round trip to a member is measured.
const ROUND_TRIPS: usize = 5;

/// How this machine asks other replicas.
pub(super) struct Asking {
    /// Connects to their ports for clients.
    pub(super) clients: ClientBuilder,
    /// Connects to their ports for peers. `None`: the certificates of this replica cannot be used.
    pub(super) peers: Option<PeerProbe>,
    /// How long a single answer may take.
    pub(super) limit: Duration,
}

/// The status of a replica, and when it was asked.
pub(super) struct Answer {
    pub(super) status: ReplicaStatus,
    /// By how much its clock differs from this one, at least.
    pub(super) clock_apart: Option<Duration>,
}

/// What is known about another member.
pub(super) struct Member {
    pub(super) addresses: MemberAddresses,
    /// The shortest of several round trips to its port for peers.
    pub(super) round_trip: io::Result<Duration>,
    /// What its port for peers answers, if something listens there.
    pub(super) peer: Option<Result<PeerAnswer, String>>,
    /// Whether something listens at its port for clients.
    pub(super) clients: io::Result<()>,
    /// What its port for clients answers, if something listens there.
    pub(super) answer: Option<Result<Answer, String>>,
}

/// Asks the other members, all at the same time.
pub(super) async fn ask_all(
    settings: &Settings,
    members: Vec<MemberAddresses>,
    asking: &Asking,
) -> Vec<Member> {
    let others = members.into_iter().filter(|member| member.id != settings.replica);
    join_all(others.map(|addresses| ask(addresses, asking))).await
}

async fn ask(addresses: MemberAddresses, asking: &Asking) -> Member {
    let limit = asking.limit;
    let peers = async {
        let round_trip = round_trip(&addresses.peers, limit).await;
        let peer = match &asking.peers {
            Some(probe) if round_trip.is_ok() => Some(probe.ask(&addresses.peers, limit).await),
            _ => None,
        };
        (round_trip, peer)
    };
    let clients = async {
        let clients = connect(&addresses.clients, limit).await.map(drop);
        let answer = match &clients {
            Ok(()) => Some(ask_status(&asking.clients, &addresses.clients, limit).await),
            Err(_) => None,
        };
        (clients, answer)
    };
    let ((round_trip, peer), (clients, answer)) = tokio::join!(peers, clients);
    Member { round_trip, peer, clients, answer, addresses }
}

/// Whether the addresses in `join` lead to replicas of the cell. One that does is enough.
pub(super) async fn ask_entrances(settings: &Settings, asking: &Asking) -> Vec<Finding> {
    let (Some(probe), limit) = (&asking.peers, asking.limit) else { return Vec::new() };
    let asked = settings.join.iter().map(|address| async move {
        let answer = match round_trip(address, limit).await {
            Ok(_) => probe.ask(address, limit).await,
            Err(error) => Err(error.to_string()),
        };
        match answer {
            Ok(answer) => Finding::pass("join", format!("replica {} answers at {address}", answer.replica)),
            Err(error) => {
                let advice = "correct `join`: it must list the peer addresses of running replicas";
                Finding::warn("join", format!("no replica of the cell answers at {address}: {error}"), advice)
            }
        }
    });
    let mut findings = join_all(asked).await;
    if findings.iter().all(|finding| finding.verdict != Verdict::Pass) {
        findings.iter_mut().for_each(|finding| finding.verdict = Verdict::Fail);
    }
    findings
}

/// Asks the replica at an address for clients how it is.
pub(super) async fn ask_status(
    clients: &ClientBuilder,
    address: &str,
    limit: Duration,
) -> Result<Answer, String> {
    let asked = SystemTime::now();
    let began = Instant::now();
    let status = clients.clone().deadline(limit).status_of(address, false).await;
    let status = status.map_err(|error| error.to_string())?;
    let took = began.elapsed();
    let asked = asked.duration_since(UNIX_EPOCH).unwrap_or_default();
    let clock_apart = status.clock_ms.map(|clock| apart(Duration::from_millis(clock), asked, took));
    Ok(Answer { status, clock_apart })
}

/// By how much a clock differs at least, if it was read at some moment between `asked` and `took` later. Clocks
/// are read in milliseconds.
fn apart(clock: Duration, asked: Duration, took: Duration) -> Duration {
    clock.saturating_sub(asked + took).max(asked.saturating_sub(clock + Duration::from_millis(1)))
}

/// A connection is established in one round trip, without the help of the other program.
async fn round_trip(address: &str, limit: Duration) -> io::Result<Duration> {
    // The first one also looks up the name.
    let address = connect(address, limit).await?.peer_addr()?.to_string();
    let mut shortest = limit;
    for _ in 0..ROUND_TRIPS {
        let began = Instant::now();
        drop(connect(&address, limit).await?);
        shortest = shortest.min(began.elapsed());
    }
    Ok(shortest)
}

pub(super) async fn connect(address: &str, limit: Duration) -> io::Result<TcpStream> {
    let connected = timeout(limit, Tcp::stream(address)).await;
    connected.unwrap_or_else(|_| {
        Err(io::Error::new(io::ErrorKind::TimedOut, format!("no answer within {}", time(limit))))
    })
}

impl Member {
    /// Whether it can be reached at both ports, and is who it should be.
    pub(super) fn findings(&self) -> Vec<Finding> {
        let MemberAddresses { id, peers, clients } = &self.addresses;
        let at_peers = match (&self.round_trip, &self.peer) {
            (Err(error), _) => unreachable(*id, peers, "peers", error),
            (_, Some(Err(error))) => Finding::fail(
                "members",
                format!("replica {id} does not answer properly at {peers}: {error}"),
                "correct its peer address in `members`, or the replica that listens there",
            ),
            (_, Some(Ok(answer))) if answer.replica != *id => Finding::fail(
                "members",
                format!(
                    "{peers} is the peer address of replica {id}, but replica {} answers there",
                    answer.replica
                ),
                "correct `members`, or the setting `replica` there",
            ),
            (_, Some(Ok(answer))) if answer.standing == Standing::Removed => Finding::fail(
                "members",
                format!("replica {id} says that the cell has removed this replica"),
                "give this replica a new ID and an empty data folder, and start it with `join`",
            ),
            (Ok(took), _) => {
                let found = format!("replica {id} answers at its peer address {peers} in {}", time(*took));
                Finding::pass("members", found)
            }
        };
        let at_clients = match (&self.clients, &self.answer) {
            (Err(error), _) => unreachable(*id, clients, "clients", error),
            (_, Some(Err(error))) => Finding::fail(
                "members",
                format!("replica {id} does not answer properly at its client address: {error}"),
                "correct its client address in `members`, or look at its log",
            ),
            (_, Some(Ok(answer))) if answer.status.replica != *id => Finding::fail(
                "members",
                format!(
                    "{clients} is the client address of replica {id}, but replica {} answers there",
                    answer.status.replica
                ),
                "correct `members`, or the setting `replica` there",
            ),
            (_, Some(Ok(answer))) if !answer.status.trouble.is_empty() => Finding::warn(
                "members",
                format!("replica {id} has a problem: {}", answer.status.trouble),
                "see `bramah status`",
            ),
            _ => Finding::pass("members", format!("replica {id} answers at its client address {clients}")),
        };
        vec![at_peers, at_clients]
    }
}

/// A machine that refuses connections can be reached.
fn unreachable(id: u64, address: &str, whom: &str, error: &io::Error) -> Finding {
    if error.kind() == io::ErrorKind::ConnectionRefused {
        return Finding::warn(
            "members",
            format!("nothing listens at {address}, the address of replica {id} for {whom}"),
            "start that replica, or correct its address or its `listen` setting",
        );
    }
    Finding::fail(
        "members",
        format!("{address}, the address of replica {id} for {whom}, cannot be reached: {error}"),
        "check that the machine is up, that the address is right, and that no firewall blocks the port",
    )
}

#[cfg(test)]
mod tests {
    use super::super::finding::Verdict::{Fail, Pass, Warn};
    use super::*;

    fn status(replica: u64, trouble: &str) -> Option<Result<Answer, String>> {
        let mut status = ReplicaStatus::default();
        (status.replica, status.trouble) = (replica, trouble.to_owned());
        Some(Ok(Answer { status, clock_apart: None }))
    }

    fn judged(clients: io::Result<()>, answer: Option<Result<Answer, String>>) -> [Verdict; 2] {
        let addresses = MemberAddresses { id: 2, peers: "b:2".into(), clients: "b:1".into() };
        let round_trip = Err(io::ErrorKind::TimedOut.into());
        let member = Member { addresses, round_trip, peer: None, clients, answer };
        let findings = member.findings();
        [findings[0].verdict, findings[1].verdict]
    }

    #[test]
    fn a_member_is_judged_at_both_ports() {
        assert_eq!(judged(Ok(()), status(2, "")), [Fail, Pass]);
        assert_eq!(judged(Ok(()), status(2, "its disk is full")), [Fail, Warn]);
        assert_eq!(judged(Ok(()), status(3, "")), [Fail, Fail]);
        assert_eq!(judged(Ok(()), Some(Err("no answer".to_owned()))), [Fail, Fail]);
        assert_eq!(judged(Err(io::ErrorKind::ConnectionRefused.into()), None), [Fail, Warn]);
    }

    #[test]
    fn clocks_differ_by_what_the_time_of_the_call_does_not_explain() {
        let [second, millisecond] = [Duration::from_secs(1), Duration::from_millis(1)];
        assert_eq!(apart(second * 5, second * 4, second * 2), Duration::ZERO);
        assert_eq!(apart(second * 9, second * 4, second * 2), second * 3);
        assert_eq!(apart(second * 3, second * 4, second * 2), second - millisecond);
    }
}
