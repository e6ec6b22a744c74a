//! Finds clients that still talk to etcd directly, or to the cell, in the metrics.

use std::collections::BTreeSet;
use std::time::Duration;

use bramah_wire::transport::Transport;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use super::upstream::{LABEL, Upstream};
use crate::client::broken;
use crate::methods::MEMBER_LIST;
use crate::{Code, Status, pb};

/// The cell's own keep-alive streams are brief, so one of the samples has none.
const SAMPLES: u32 = 10;
const PAUSE: Duration = Duration::from_millis(300);

const FETCH_LIMIT: Duration = Duration::from_secs(3);
const MAX_BYTES: usize = 16 << 20;

/// What the members count together.
#[derive(Clone, Debug, Default, PartialEq)]
struct Counts {
    members: BTreeSet<u64>,
    requests: f64,
    own_requests: f64,
    watch_streams: f64,
    keep_alive_streams: f64,
}

/// What shows that an etcd has other clients than the cell, which has one watch. Empty if nothing does.
pub async fn direct_clients(etcd: &Upstream, has_tls: bool) -> Vec<String> {
    sample(etcd, &etcd.addresses, has_tls).await.map_or_else(|why| vec![why], |samples| findings(&samples))
}

/// The same if the metrics are at the addresses of `metrics`, which must cover every voter of `etcd`.
pub async fn direct_clients_at(
    etcd: &Upstream,
    metrics: &Upstream,
    has_tls: bool,
) -> Result<Vec<String>, Status> {
    let members = etcd.call(MEMBER_LIST, &pb::MemberListRequest::default()).await?.members;
    let samples = sample(metrics, &metrics.addresses, has_tls).await;
    Ok(samples
        .map_or_else(|why| vec![why], |samples| [unread(&members, &samples), findings(&samples)].concat()))
}

fn unread(members: &[pb::Member], samples: &[Counts]) -> Vec<String> {
    let is_unread = |member: &&pb::Member| {
        !member.is_learner && samples.iter().any(|it| !it.members.contains(&member.id))
    };
    members
        .iter()
        .filter(is_unread)
        .map(|member| format!("--metrics lacks the member {}", member.name))
        .collect()
}

/// How many streams of watches and keep-alives the clients of these replicas have open, as far as their metrics tell.
pub async fn open_streams(transport: &dyn Transport, replicas: &[String], has_tls: bool) -> u64 {
    let mut counts = Counts::default();
    for replica in replicas {
        let _ = counts.add_from(transport, replica, has_tls).await;
    }
    (counts.watch_streams + counts.keep_alive_streams) as u64
}

/// Whether a cell makes calls, as far as the members tell.
pub async fn is_used_by_cell(etcd: &Upstream, has_tls: bool) -> bool {
    let members = etcd.addresses.chunks(1).map(|member| sample(etcd, member, has_tls));
    let mut told = futures_util::future::join_all(members).await.into_iter().flatten();
    told.any(|samples| samples.windows(2).any(|two| two[1].own_requests > two[0].own_requests))
}

async fn sample(etcd: &Upstream, addresses: &[String], has_tls: bool) -> Result<Vec<Counts>, String> {
    let mut samples = Vec::new();
    for _ in 0..SAMPLES {
        let mut counts = Counts::default();
        for address in addresses {
            if let Err(why) = counts.add_from(&*etcd.transport, address, has_tls).await {
                return Err(format!(
                    "the metrics of {address} cannot be read: {why}; start that member, or give --metrics with the right URLs of all members"
                ));
            }
        }
        samples.push(counts);
        sleep(PAUSE).await;
    }
    Ok(samples)
}

fn findings(samples: &[Counts]) -> Vec<String> {
    let least = |of: fn(&Counts) -> f64| samples.iter().map(of).fold(f64::MAX, f64::min);
    let requests = samples.windows(2).map(|two| (two[1].requests - two[0].requests).abs()).sum();
    let found = [
        (requests, format!("requests in {} s", (PAUSE * SAMPLES).as_secs())),
        (least(|it| it.watch_streams) - 1.0, "watch streams".to_owned()),
        (least(|it| it.keep_alive_streams), "keep-alive streams".to_owned()),
    ];
    found
        .into_iter()
        .filter(|(count, _)| *count > 0.0)
        .map(|(count, what)| format!("{what}: {count}"))
        .collect()
}

impl Counts {
    async fn add_from(
        &mut self,
        transport: &dyn Transport,
        address: &str,
        has_tls: bool,
    ) -> Result<(), Status> {
        let text = timeout(FETCH_LIMIT, fetch(transport, address, has_tls)).await;
        self.add(&String::from_utf8_lossy(&text.unwrap_or(Err(Status::of(Code::Unavailable, "no answer")))?))
    }

    fn add(&mut self, metrics: &str) -> Result<(), Status> {
        // Several addresses may lead to one member.
        if member_of(metrics).is_some_and(|id| !self.members.insert(id)) {
            return Ok(());
        }
        let own = format!("client_api_version=\"{LABEL}\"");
        let mut is_etcd = false;
        for (series, value) in metrics.lines().filter_map(|line| line.rsplit_once(' ')) {
            let value = value.parse().unwrap_or(0.0);
            let renews = series.contains("\"LeaseKeepAlive\"");
            match series.split('{').next().unwrap_or_default() {
                "etcd_server_client_requests_total" if series.contains(&own) => self.own_requests += value,
                "etcd_server_client_requests_total" => self.requests += value,
                "etcd_debugging_mvcc_watch_stream_total" => {
                    (self.watch_streams, is_etcd) = (self.watch_streams + value, true)
                }
                "grpc_server_started_total" if renews => self.keep_alive_streams += value,
                "grpc_server_handled_total" if renews => self.keep_alive_streams -= value,
                _ => {}
            }
        }
        if is_etcd { Ok(()) } else { Err(Status::of(Code::NotFound, "they do not count watch streams")) }
    }
}

fn member_of(metrics: &str) -> Option<u64> {
    let (id, _) = metrics.split_once("etcd_server_id{server_id=\"")?.1.split_once('"')?;
    u64::from_str_radix(id, 16).ok()
}

/// Without TLS, etcd takes all HTTP/2 for gRPC.
async fn fetch(transport: &dyn Transport, address: &str, has_tls: bool) -> Result<Vec<u8>, Status> {
    let mut stream = transport.connect(address).await.map_err(broken)?;
    let mut text = Vec::new();
    if !has_tls {
        stream
            .write_all(format!("GET /metrics HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes())
            .await
            .map_err(broken)?;
        return stream.take(MAX_BYTES as u64).read_to_end(&mut text).await.map(|_| text).map_err(broken);
    }
    let (calls, connection) = h2::client::handshake(stream).await.map_err(broken)?;
    let _connection = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(connection));
    let request = http::Request::get(format!("https://{address}/metrics")).body(()).map_err(broken)?;
    let (response, _) = calls.ready().await.map_err(broken)?.send_request(request, true).map_err(broken)?;
    let mut body = response.await.map_err(broken)?.into_body();
    while let Some(piece) = body.data().await.transpose().map_err(broken)?.filter(|_| text.len() < MAX_BYTES)
    {
        let _ = body.flow_control().release_capacity(piece.len());
        text.extend_from_slice(&piece);
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(own: u32, others: u32, watches: u32, renewing: u32) -> Counts {
        let mut counts = Counts::default();
        let text = format!(
            "etcd_server_client_requests_total{{client_api_version=\"bramah\",type=\"unary\"}} {own}\n\
             etcd_server_client_requests_total{{client_api_version=\"3.5\",type=\"unary\"}} {others}\n\
             etcd_debugging_mvcc_watch_stream_total {watches}\n\
             grpc_server_started_total{{grpc_method=\"LeaseKeepAlive\"}} 1e+03\n\
             grpc_server_handled_total{{grpc_code=\"OK\",grpc_method=\"LeaseKeepAlive\"}} {}\n",
            1_000 - renewing
        );
        counts.add(&text).unwrap();
        counts
    }

    #[test]
    fn every_voter_counts_once() {
        let mut counts = Counts::default();
        for id in ["a", "b", "b"] {
            let text =
                format!("etcd_server_id{{server_id=\"{id}\"}} 1\netcd_debugging_mvcc_watch_stream_total 1\n");
            counts.add(&text).unwrap();
        }
        assert_eq!(counts.watch_streams as u64, 2);
        let member =
            |id| pb::Member { id, name: format!("m{id}"), is_learner: id == 13, ..Default::default() };
        assert_eq!(unread(&[10, 11, 12, 13].map(member), &[counts]), ["--metrics lacks the member m12"]);
    }

    #[test]
    fn only_the_traffic_of_others_counts() {
        assert!(findings(&[counts(1, 7, 1, 3), counts(900, 7, 1, 0)]).is_empty());
        let found = findings(&[counts(1, 7, 3, 1), counts(1, 9, 3, 2)]);
        assert_eq!(found, ["requests in 3 s: 2", "watch streams: 2", "keep-alive streams: 1"]);
        assert!(Counts::default().add("404 page not found").is_err());
    }
}
