//! Passes DNS queries for the zone `consul` on to the replica, over the agent's connection, and others to the recursors.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bramah_consul::agent_calls::DNS;
use bramah_dns::direct::Transport;
use bramah_wire::transport::Accepted;
use futures_util::{StreamExt, stream};
use http::{Method, StatusCode};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UdpSocket;
use tokio::time::timeout;

use crate::config::Config;
use crate::entries::Owner;
use crate::host::Host;
use crate::upstream::Repeat;

const MAX_QUERIES: usize = 1_024;
const MAX_QUERY_BYTES: usize = 1_232;
/// Resolvers give up soon after this time, so a silent replica gets only a part of it.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
const IDLE_LIMIT: Duration = Duration::from_secs(10);
/// In the third and in the fourth byte of a message.
const RESPONSE: u8 = 0x80;
const SERVER_FAILURE: u8 = 2;

/// Each query would otherwise log it.
static REFUSED: std::sync::Once = std::sync::Once::new();

/// `None` for what is not a query.
async fn answer(host: &Host, client: IpAddr, query: &[u8], transport: Transport) -> Option<Vec<u8>> {
    query.get(..12).filter(|header| header[2] & RESPONSE == 0)?;
    let config = host.config();
    let asking = async {
        let answered = timeout(ANSWER_LIMIT, ask_cell(host, &config, query, transport)).await;
        answered.ok().flatten().unwrap_or_else(|| {
            let mut failure = query.to_vec();
            failure[2] |= RESPONSE;
            failure[3] = SERVER_FAILURE;
            failure
        })
    };
    Some(match &config.recursion {
        Some(recursion) => recursion.answer(client, query, transport, asking).await,
        None => asking.await,
    })
}

async fn ask_cell(host: &Host, config: &Config, query: &[u8], transport: Transport) -> Option<Vec<u8>> {
    let ask = async |who: Owner, switch: &str| {
        let tcp = if transport == Transport::Tcp { "tcp&" } else { "" };
        let uri = format!("/v1/{DNS}?{switch}{tcp}{}", config.dns_policy.parameters());
        let request = host.request(&who, Method::PUT, &uri, query.to_vec().into()).ok()?;
        host.upstream.send(request, Repeat::After(ANSWER_LIMIT / 3)).await.ok()
    };
    let mut response = None;
    if config.dns_token.is_some() {
        let answered = ask(Owner::Program { token: config.dns_token.clone() }, "as-caller&").await?;
        response = Some(answered).filter(|it| it.status() != StatusCode::FORBIDDEN);
        if response.is_none() {
            REFUSED.call_once(|| {
                tracing::error!(
                    "the cell refuses the DNS token, so DNS has only the names that everybody may read"
                )
            });
        }
    }
    let response = match response {
        Some(response) => response,
        None => ask(Owner::Agent, "").await?,
    };
    response.status().is_success().then(|| response.into_body().into())
}

pub(crate) async fn serve_udp(host: &Host, socket: &UdpSocket) {
    let received = stream::repeat(()).filter_map(|()| async {
        let mut query = Vec::with_capacity(MAX_QUERY_BYTES);
        socket.recv_buf_from(&mut query).await.ok().map(|(_, client)| (query, client))
    });
    let serving = received.for_each_concurrent(MAX_QUERIES, |(query, client)| async move {
        if let Some(answer) = answer(host, client.ip(), &query, Transport::Udp).await {
            let _ = socket.send_to(&answer, client).await;
        }
    });
    serving.await;
}

pub(crate) async fn serve_tcp(host: Arc<Host>, Accepted { mut stream, remote, .. }: Accepted) {
    loop {
        let exchange = async {
            let mut query = vec![0; stream.read_u16().await?.into()];
            stream.read_exact(&mut query).await?;
            let answer =
                answer(&host, remote.ip(), &query, Transport::Tcp).await.ok_or(io::ErrorKind::InvalidData)?;
            stream.write_all(&[&(answer.len() as u16).to_be_bytes(), &answer[..]].concat()).await
        };
        let Ok(Ok(())) = timeout(IDLE_LIMIT, exchange).await else { return };
    }
}
