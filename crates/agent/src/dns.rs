//! Passes DNS queries on to the replica, over the agent's connection.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bramah_consul::agent_calls::DNS;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::Method;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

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

/// `None` for what is not a query.
async fn answer(host: &Host, mut query: Vec<u8>, parameters: &str) -> Option<Bytes> {
    query.get(..12).filter(|header| header[2] & RESPONSE == 0)?;
    let path = format!("{DNS}?{parameters}");
    if let Ok(Ok(response)) = timeout(
        ANSWER_LIMIT,
        host.call(Method::PUT, &path, query.clone().into(), Repeat::After(ANSWER_LIMIT / 3)),
    )
    .await
    {
        return Some(response.into_body());
    }
    (query[2], query[3]) = (query[2] | RESPONSE, SERVER_FAILURE);
    Some(query.into())
}

pub(crate) async fn serve_udp(host: &Host, socket: &UdpSocket) {
    let received = stream::repeat(()).filter_map(|()| async {
        let mut query = Vec::with_capacity(MAX_QUERY_BYTES);
        socket.recv_buf_from(&mut query).await.ok().map(|(_, client)| (query, client))
    });
    let serving = received.for_each_concurrent(MAX_QUERIES, |(query, client)| async move {
        if let Some(answer) = answer(host, query, "").await {
            let _ = socket.send_to(&answer, client).await;
        }
    });
    serving.await;
}

pub(crate) async fn serve_tcp(host: Arc<Host>, mut stream: TcpStream) {
    loop {
        let exchange = async {
            let mut query = vec![0; stream.read_u16().await?.into()];
            stream.read_exact(&mut query).await?;
            let answer = answer(&host, query, "tcp").await.ok_or(io::ErrorKind::InvalidData)?;
            stream.write_all(&[&(answer.len() as u16).to_be_bytes(), &answer[..]].concat()).await
        };
        let Ok(Ok(())) = timeout(IDLE_LIMIT, exchange).await else { return };
    }
}
