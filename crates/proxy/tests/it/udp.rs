//! The mode `udp`: datagrams, of which each source's go to one instance.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bramah_proxy::{HashBy, Limits, Mode, PolicyKind, Settings, Stopped, Times, Upstreams};
use tokio::net::UdpSocket;

use crate::support::*;

const ENDLESS: Mode = Mode::Udp { responses: None };

fn udp(mode: Mode) -> Settings {
    Settings { mode, policy: PolicyKind::RoundRobin, outliers: None, ..Settings::default() }
}

async fn socket() -> UdpSocket {
    UdpSocket::bind("127.0.0.1:0").await.expect("a port")
}

/// A port that refuses datagrams. Its socket accepts only its own, and stays bound so that no other test gets the port.
fn refusing() -> SocketAddr {
    let socket = Box::leak(Box::new(std::net::UdpSocket::bind("127.0.0.1:0").expect("a port")));
    let address = socket.local_addr().expect("an address");
    socket.connect(address).expect("loopback");
    address
}

/// An instance that answers each datagram so many times, with its name before it.
async fn echo(name: &'static str, times: usize) -> SocketAddr {
    let socket = socket().await;
    let address = socket.local_addr().expect("an address");
    tokio::spawn(async move {
        let mut buffer = vec![0; 65_535];
        while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
            let answer = [name.as_bytes(), &buffer[..length]].concat();
            for _ in 0..times {
                let _ = socket.send_to(&answer, from).await;
            }
        }
    });
    address
}

async fn client(running: &Running) -> UdpSocket {
    let socket = socket().await;
    socket.connect(running.address()).await.expect("an address");
    socket
}

async fn receive(client: &UdpSocket) -> String {
    let mut buffer = vec![0; 65_535];
    let length = within(client.recv(&mut buffer)).await.expect("an answer");
    String::from_utf8_lossy(&buffer[..length]).into_owned()
}

async fn ask(client: &UdpSocket, text: &str) -> String {
    client.send(text.as_bytes()).await.expect("sent");
    receive(client).await
}

/// A source stays with its instance, others go to others, and each gets its own answers, of any length.
#[tokio::test]
async fn datagrams_of_a_source_go_to_one_instance() {
    let running = Running::start(udp(ENDLESS), &[echo("a", 1).await, echo("b", 1).await]).await;
    let (one, other) = (client(&running).await, client(&running).await);
    let (first, second) = (ask(&one, "1").await, ask(&other, "1").await);
    assert_eq!([&first, &second].map(|text| &text[1..]), ["1", "1"]);
    assert_ne!(first, second, "in turns");
    for text in ["", "2", &"x".repeat(20_000)] {
        assert_eq!(ask(&one, text).await, format!("{}{text}", &first[..1]));
        assert_eq!(ask(&other, text).await, format!("{}{text}", &second[..1]));
    }
    let figures = running.figures();
    assert_eq!((figures.connections_now, figures.datagrams, figures.datagrams_back), (2, 8, 8));
    assert!(figures.instances.iter().all(|instance| instance.in_flight == 1), "{figures:?}");
}

/// On all addresses, answers come from the one that the client wrote to, and not from the one that the kernel would take.
#[tokio::test]
async fn answers_come_from_where_the_client_wrote_to() {
    let settings = Settings { listen: SocketAddr::from(([0, 0, 0, 0], 0)), ..udp(ENDLESS) };
    let running = Running::start(settings, &[echo("a", 1).await]).await;
    let client = socket().await;
    for last in [2, 1, 3] {
        client
            .connect((std::net::Ipv4Addr::new(127, 0, 0, last), running.address().port()))
            .await
            .expect("loopback");
        assert_eq!(ask(&client, "1").await, "a1");
    }
}

/// When all answers have come that were announced, the flow is over, and the next may go elsewhere.
#[tokio::test]
async fn flows_end_with_their_answers() {
    let settings = udp(Mode::Udp { responses: Some(2) });
    let running = Running::start(settings, &[echo("a", 2).await, echo("b", 2).await]).await;
    let client = client(&running).await;
    let mut seen = Vec::new();
    for _ in 0..4 {
        seen.push(ask(&client, "").await);
        assert_eq!(receive(&client).await, seen[seen.len() - 1], "both answers are of one");
        until("it is over", || running.figures().instances.iter().all(|one| one.in_flight == 0)).await;
    }
    seen.sort_unstable();
    assert_eq!(seen, ["a", "a", "b", "b"]);
    assert!(running.figures().instances.iter().all(|instance| instance.failures == 0));
}

/// Idle flows end. Who owes an answer then has failed.
#[tokio::test]
async fn idle_flows_end() {
    let silent = socket().await;
    for (responses, failures) in [(None, 0), (Some(1), 1)] {
        let times = Times { stream_idle: Duration::from_millis(100), ..Times::default() };
        let settings = Settings { times, ..udp(Mode::Udp { responses }) };
        let running = Running::start(settings, &[silent.local_addr().expect("an address")]).await;
        client(&running).await.send(b"hello?").await.expect("sent");
        until("it begins", || running.figures().connections == 1).await;
        until("it ends", || running.figures().connections_now == 0).await;
        assert_eq!(running.figures().instances[0].failures, failures);
    }
}

/// An instance at which nobody listens is left for another, with the datagram that came after the refusal.
#[tokio::test]
async fn refused_flows_go_elsewhere() {
    // By its source each goes to the same one at first.
    let by_source = Settings { policy: PolicyKind::Maglev, hash_by: Some(HashBy::Source), ..udp(ENDLESS) };
    let (dead, alive) = (refusing(), echo("a", 1).await);
    let sticky = Running::start(by_source, &[dead, alive]).await;
    let running = Running::start(udp(ENDLESS), &[dead, alive]).await;
    for running in [&sticky, &running, &running, &running] {
        let client = client(running).await;
        let answered = async {
            loop {
                client.send(b"1").await.expect("sent");
                let mut buffer = [0; 10];
                if let Ok(Ok(2)) = tokio::time::timeout(SHORT, client.recv(&mut buffer)).await {
                    return;
                }
            }
        };
        within(answered).await;
    }
    let figures = running.figures();
    let failures = |address: SocketAddr| {
        let mut all = figures.instances.iter();
        all.find(|one| one.address == address.to_string()).map(|one| one.failures)
    };
    assert!(failures(dead) >= Some(1), "{figures:?}");
}

/// A client that sends once and waits, as those of DNS do, is enough to notice that nobody listens.
#[tokio::test]
async fn a_refusal_is_noticed_at_the_first_datagram() {
    let running = Running::start(udp(ENDLESS), &[refusing()]).await;
    client(&running).await.send(b"1").await.expect("sent");
    until("the instance has failed", || running.figures().instances[0].failures == 1).await;
    until("its flow has ended", || running.figures().connections_now == 0).await;
}

/// There are only so many flows; the sources that have one are served on.
#[tokio::test]
async fn flows_have_a_limit() {
    let limits = Limits { connections: 2, ..Limits::default() };
    let running = Running::start(Settings { limits, ..udp(ENDLESS) }, &[echo("a", 1).await]).await;
    let (one, two, three) = (client(&running).await, client(&running).await, client(&running).await);
    assert_eq!((ask(&one, "1").await, ask(&two, "2").await), ("a1".into(), "a2".into()));
    three.send(b"3").await.expect("sent");
    until("it is lost", || running.figures().datagrams_lost == 1).await;
    assert_eq!(running.figures().connections_refused, 1);
    assert_eq!(ask(&one, "4").await, "a4");
}

/// Who is drained gets no new flows and keeps those that it answers; who is unwell gets none.
#[tokio::test]
async fn drains_and_health_are_respected() {
    let (a, b) = (echo("a", 1).await, echo("b", 1).await);
    let times = Times { connect: SHORT, ..Times::default() };
    let running = Running::start(Settings { times, ..udp(ENDLESS) }, &[a]).await;
    let old = client(&running).await;
    assert_eq!(ask(&old, "1").await, "a1");
    let mut unwell = upstream("c", socket().await.local_addr().expect("an address"));
    unwell.instance.healthy = false;
    let instances = vec![upstream("b", b), upstream("d", b), unwell];
    running.instances.send_replace(Arc::new(Upstreams { instances }));
    until("it is told", || running.figures().instances.len() == 3).await;
    for _ in 0..6 {
        assert_eq!(ask(&client(&running).await, "2").await, "b2");
    }
    // It may be silent for long, if only it gets its answers.
    tokio::time::sleep(SHORT * 2).await;
    assert_eq!(ask(&old, "3").await, "a3");
}

/// One that is gone and says nothing loses its flows, though datagrams never stop.
#[tokio::test]
async fn a_flow_leaves_who_is_gone() {
    let silent = socket().await;
    let times = Times { connect: SHORT, ..Times::default() };
    let settings = Settings { times, ..udp(ENDLESS) };
    let running = Running::start(settings, &[silent.local_addr().expect("an address")]).await;
    let client = client(&running).await;
    client.send(b"1").await.expect("sent");
    until("it begins", || running.figures().connections == 1).await;
    running.tell(&[echo("a", 1).await]);
    let answered = async {
        let mut buffer = [0; 10];
        while tokio::time::timeout(Duration::from_millis(20), client.recv(&mut buffer)).await.is_err() {
            client.send(b"2").await.expect("sent");
        }
    };
    within(answered).await;
}

/// The same address goes to the same instance, whatever its port; told to stop, the proxy ends when its flows rest.
#[tokio::test]
async fn flows_by_source_and_their_end() {
    let settings = Settings { policy: PolicyKind::Maglev, hash_by: Some(HashBy::Source), ..udp(ENDLESS) };
    let running = Running::start(settings, &[echo("a", 1).await, echo("b", 1).await]).await;
    let first = ask(&client(&running).await, "").await;
    for _ in 0..5 {
        assert_eq!(ask(&client(&running).await, "").await, first);
    }
    assert_eq!(within(running.proxy.stop(Duration::from_secs(50))).await, Stopped::Drained);
}
