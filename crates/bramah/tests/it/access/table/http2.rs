//! Sends any request to the client port.

use bramah_etcd::framing::frame;
use bytes::Bytes;
use http::request::Builder;
use http::{HeaderMap, Request};
use prost::Message;

use super::{Seen, Site, Verdict};
use crate::support::PATIENCE;

/// Returns the status, the headers with the trailers, and the body. Of a stream, that is the first piece.
pub(super) fn send(
    site: &Site,
    caller: &str,
    mut request: Builder,
    target: &str,
    body: Bytes,
) -> (u16, HeaderMap, String) {
    let address = site.consul.native(0).address;
    if !caller.is_empty() {
        request = request.header("authorization", format!("Bearer {}", site.token(caller)));
    }
    let exchange = async {
        let (mut client, connection) =
            h2::client::handshake(tokio::net::TcpStream::connect(&address).await.unwrap()).await.unwrap();
        tokio::spawn(connection);
        let request = request.uri(format!("http://{address}{target}")).body(()).unwrap();
        let (response, mut sending) = client.send_request(request, false).unwrap();
        sending.send_data(body, true).unwrap();
        let (mut head, mut body) = response.await.unwrap().into_parts();
        let is_stream = head
            .headers
            .get("content-type")
            .is_some_and(|it| it == "application/grpc" || it == "text/event-stream");
        let mut text = String::new();
        while let Some(Ok(piece)) = body.data().await {
            text += &String::from_utf8_lossy(&piece);
            if is_stream {
                return (head.status.as_u16(), head.headers, text);
            }
            body.flow_control().release_capacity(piece.len()).unwrap();
        }
        head.headers.extend(body.trailers().await.ok().flatten().unwrap_or_default());
        (head.status.as_u16(), head.headers, text)
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(PATIENCE, exchange).await.expect(target) })
}

/// A call of gRPC. Some methods put a refusal into their reply, so its words count too.
pub(super) fn call(site: &Site, caller: &str, method: &str, message: &impl Message) -> Seen {
    let request = Request::builder().method("POST").header("content-type", "application/grpc");
    let (_, headers, body) = send(site, caller, request, method, frame(message));
    let header = |name| headers.get(name).map_or("", |value| value.to_str().unwrap());
    let text = body + &header("grpc-message").replace("%20", " ");
    let verdict = match header("grpc-status") {
        _ if [" may not ", "permission denied", "user name is empty"].iter().any(|it| text.contains(it)) => {
            Verdict::Denied
        }
        "7" | "16" => Verdict::Denied,
        "" | "0" => Verdict::Done,
        _ => Verdict::Failed,
    };
    Seen(verdict, text)
}
