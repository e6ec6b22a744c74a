//! The `x-forwarded-…` headers, which tell instances where a request comes from. What clients claim about it is
//! removed.

use std::net::{IpAddr, SocketAddr};

use http::header::{HeaderMap, HeaderName, HeaderValue};
use ipnet::IpNet;

use super::header::{is_hop_by_hop, items};

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(crate) const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
pub(crate) const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// The sequencer of the leadership that a request is sent to.
pub(crate) const SEQUENCER: HeaderName = HeaderName::from_static("x-forwarded-sequencer");
/// The prefix that a route has removed from the path.
pub(crate) const PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");
/// The subject of the client's certificate.
pub(crate) const CLIENT_SUBJECT: HeaderName = HeaderName::from_static("x-forwarded-client-subject");

/// Whether a header says where a request comes from. Only the proxy that receives the request can know that.
pub(crate) fn is_origin_header(name: &str) -> bool {
    name.starts_with("x-forwarded-") || matches!(name, "forwarded" | "x-real-ip")
}

/// Whether this header looks like one that the proxy sets, to servers that treat `_` as `-`, such as those with CGI.
fn is_imitation(name: &HeaderName) -> bool {
    let name = name.as_str();
    name.contains('_') && {
        let name = name.replace('_', "-");
        let framing = matches!(&*name, "host" | "content-length");
        framing || is_origin_header(&name) || is_hop_by_hop(&name)
    }
}

/// Removes trailers with names that only the proxy may set, because a server may treat trailers as headers.
pub(crate) fn clean_trailers(trailers: &mut HeaderMap) {
    let is_ours = |name: &&HeaderName| {
        is_origin_header(name.as_str()) || is_hop_by_hop(name.as_str()) || is_imitation(name)
    };
    let claims: Vec<HeaderName> = trailers.keys().filter(is_ours).cloned().collect();
    for name in claims {
        trailers.remove(name);
    }
}

/// Where a request comes from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Origin<'a> {
    /// The address that has connected, as [`address_text`] writes it.
    pub(crate) peer: &'a HeaderValue,
    /// The same, or the one that a trusted proxy has named.
    pub(crate) client: &'a HeaderValue,
    pub(crate) tls: bool,
    pub(crate) trusted: bool,
}

/// The client that a trusted proxy names: the last address that is no trusted proxy. Anybody may have written those before it.
pub(crate) fn client_behind(headers: &HeaderMap, proxies: &[IpNet]) -> Option<IpAddr> {
    let parse = |item: &[u8]| {
        let text = str::from_utf8(item).ok()?;
        text.parse()
            .or_else(|_| text.parse().map(|it: SocketAddr| it.ip()))
            .ok()
            .map(|it: IpAddr| it.to_canonical())
    };
    let mut client = None;
    for address in Vec::from_iter(headers.get_all(FORWARDED_FOR).iter().flat_map(items))
        .into_iter()
        .rev()
        .map_while(parse)
    {
        client = Some(address);
        if !proxies.iter().any(|network| network.contains(&address)) {
            break;
        }
    }
    client
}

/// An address as it is written in headers.
pub(crate) fn address_text(client: IpAddr) -> HeaderValue {
    // Digits, letters, dots and colons: it can't fail.
    HeaderValue::try_from(client.to_canonical().to_string()).unwrap_or(HeaderValue::from_static("unknown"))
}

/// The headers that tell an instance where a request comes from. They are kept outside the header map, because adding
/// these to a map takes as long as sending them.
#[derive(Clone, Debug)]
pub(crate) struct Forwarded {
    chain: HeaderValue,
    proto: HeaderValue,
    pub(crate) host: HeaderValue,
    pub(crate) real_ip: Option<HeaderValue>,
}

impl Forwarded {
    pub(crate) fn new(origin: Origin<'_>, host: &HeaderValue) -> Self {
        Forwarded {
            chain: origin.peer.clone(),
            real_ip: Some(origin.client.clone()),
            proto: HeaderValue::from_static(if origin.tls { "https" } else { "http" }),
            host: host.clone(),
        }
    }

    pub(crate) fn headers(&self) -> impl Iterator<Item = (HeaderName, &HeaderValue)> {
        let always =
            [(FORWARDED_FOR, &self.chain), (FORWARDED_PROTO, &self.proto), (FORWARDED_HOST, &self.host)];
        always.into_iter().chain(self.real_ip.iter().map(|value| (REAL_IP, value)))
    }

    /// Appends the headers as lines of HTTP/1.1.
    pub(crate) fn write_lines(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(b"x-forwarded-for: ");
        bytes.extend_from_slice(self.chain.as_bytes());
        bytes.extend_from_slice(b"\r\nx-forwarded-proto: ");
        bytes.extend_from_slice(self.proto.as_bytes());
        bytes.extend_from_slice(b"\r\nx-forwarded-host: ");
        bytes.extend_from_slice(self.host.as_bytes());
        if let Some(real_ip) = &self.real_ip {
            bytes.extend_from_slice(b"\r\nx-real-ip: ");
            bytes.extend_from_slice(real_ip.as_bytes());
        }
        bytes.extend_from_slice(b"\r\n");
    }

    /// Removes what earlier proxies said about where the request comes from. If they are `trusted`, it becomes part of
    /// these headers.
    pub(crate) fn take_over(&mut self, headers: &mut HeaderMap, trusted: bool) {
        if trusted {
            self.chain = chain(headers, &self.chain);
        } else {
            remove_all(headers, |name| is_origin_header(name.as_str()));
        }
        headers.remove(FORWARDED_FOR);
        headers.remove(SEQUENCER);
        self.take_from(headers);
    }

    /// Moves the scheme, the host and the client's address out of the map, if they are there.
    pub(crate) fn take_from(&mut self, headers: &mut HeaderMap) {
        self.real_ip = headers.remove(REAL_IP).or(self.real_ip.take());
        for (name, said) in [(FORWARDED_PROTO, &mut self.proto), (FORWARDED_HOST, &mut self.host)] {
            if let Some(before) = headers.remove(name) {
                *said = before;
            }
        }
    }
}

/// Removes headers that some servers would confuse with those of the proxy.
pub(crate) fn remove_imitations(headers: &mut HeaderMap) {
    remove_all(headers, is_imitation);
}

fn remove_all(headers: &mut HeaderMap, unwanted: impl Fn(&HeaderName) -> bool) {
    while let Some(name) = headers.keys().find(|name| unwanted(name)).cloned() {
        headers.remove(name);
    }
}

/// The addresses that a request has passed, and at the end the one that sent it here.
fn chain(headers: &HeaderMap, client: &HeaderValue) -> HeaderValue {
    let mut chain = Vec::new();
    for before in headers.get_all(FORWARDED_FOR) {
        chain.extend_from_slice(before.as_bytes());
        chain.extend_from_slice(b", ");
    }
    chain.extend_from_slice(client.as_bytes());
    HeaderValue::try_from(chain).unwrap_or_else(|_| client.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a client claims about its origin is also removed if it stands in a trailer.
    #[test]
    fn trailers_claim_nothing() {
        let mut trailers = HeaderMap::new();
        for name in ["x-forwarded-for", "x_real_ip", "forwarded", "connection", "grpc-status"] {
            trailers.insert(HeaderName::from_static(name), HeaderValue::from_static("1"));
        }
        clean_trailers(&mut trailers);
        assert_eq!(trailers.keys().collect::<Vec<_>>(), ["grpc-status"]);
    }
}
