//! Heads of requests and answers: what is checked, removed and added on their way.

use http::header::{
    CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, EXPECT, HOST, HeaderMap, HeaderName, HeaderValue, TE,
    TRAILER, TRANSFER_ENCODING, UPGRADE,
};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{Method, Uri, Version, request};

use super::header::{contains, is_hop_by_hop, items};
use super::origin::{self, Forwarded, Origin};

const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

/// Which of the headers that matter here a request has. Most requests have few headers, and going through their names
/// once costs less than looking up each name that matters.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PresentHeaders {
    /// Hop-by-hop headers other than TE, which every gRPC call has.
    hop_by_hop: bool,
    te: bool,
    content_length: bool,
    content_type: bool,
    cookie: bool,
    /// What earlier proxies said about where the request comes from.
    forwarded: bool,
    /// Names with `_`, which some servers treat as `-`.
    underscored: bool,
}

impl PresentHeaders {
    pub(crate) fn among(headers: &HeaderMap) -> Self {
        let mut present = PresentHeaders::default();
        for name in headers.keys() {
            match name.as_str() {
                "content-length" => present.content_length = true,
                "content-type" => present.content_type = true,
                "host" => {}
                "te" => present.te = true,
                "cookie" => present.cookie = true,
                name if origin::is_origin_header(name) => present.forwarded = true,
                name => {
                    present.hop_by_hop |= is_hop_by_hop(name);
                    present.underscored |= memchr::memchr(b'_', name.as_bytes()).is_some();
                }
            }
        }
        present
    }
}

/// What is wrong with a request's head.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HeadError {
    #[error("the request names no host; send one Host header")]
    NoHost,
    #[error("the request names more than one host; send one Host header")]
    Hosts,
    #[error("the Host header is not valid; send Host: NAME or NAME:PORT")]
    HostInvalid,
    #[error("this proxy does not support CONNECT; it forwards requests only to its own services")]
    Connect,
    #[error("the body exceeds this proxy's size limit; send a smaller one")]
    TooLong,
}

/// The host that a request is for, in the form of a target and as a header.
#[derive(Clone, Debug)]
pub(crate) struct Host {
    authority: Authority,
    pub(crate) header: HeaderValue,
}

impl Host {
    /// Without the port.
    pub(crate) fn name(&self) -> &str {
        self.authority.host()
    }
}

impl TryFrom<Authority> for Host {
    type Error = HeadError;

    fn try_from(authority: Authority) -> Result<Self, HeadError> {
        if authority.as_str().contains('@') {
            return Err(HeadError::HostInvalid);
        }
        let header = HeaderValue::from_str(authority.as_str()).map_err(|_| HeadError::HostInvalid)?;
        Ok(Host { authority, header })
    }
}

/// Checks a request's head, and returns its host. `before` is the host of the connection's previous request. Most of
/// the time it is the same, and need not be parsed again.
pub(crate) fn check(head: &request::Parts, before: &mut Option<Host>) -> Result<Host, HeadError> {
    if head.method == Method::CONNECT {
        return Err(HeadError::Connect);
    }
    let mut hosts = head.headers.get_all(HOST).iter();
    let host = hosts.next();
    if hosts.next().is_some() {
        return Err(HeadError::Hosts);
    }
    let host = host.map(|host| match before {
        Some(before) if before.header == host => Ok(before.clone()),
        _ => {
            let host =
                Authority::try_from(host.as_bytes()).map_err(|_| HeadError::HostInvalid)?.try_into()?;
            Ok(before.insert(host).clone())
        }
    });
    match (head.uri.authority(), host.transpose()?) {
        // RFC 9112 §3.2.2: the target's own authority wins over Host; HTTP/2 wants them to be the same.
        (Some(authority), Some(host)) if head.version == Version::HTTP_2 && *authority != host.authority => {
            Err(HeadError::Hosts)
        }
        (Some(authority), _) => match before {
            Some(before) if before.header == authority.as_str() => Ok(before.clone()),
            _ => Ok(before.insert(authority.clone().try_into()?).clone()),
        },
        (None, Some(host)) => Ok(host),
        (None, None) if head.version == Version::HTTP_10 => Authority::from_static("localhost").try_into(),
        (None, None) => Err(HeadError::NoHost),
    }
}

/// Refuses a body that is announced as too long.
pub(crate) fn check_length(
    head: &request::Parts,
    present: PresentHeaders,
    longest_body: u64,
) -> Result<(), HeadError> {
    if present.content_length {
        let length = head.headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
        if length.is_some_and(|length: u64| length > longest_body) {
            return Err(HeadError::TooLong);
        }
    }
    Ok(())
}

/// The protocol that an HTTP/1.1 request wants to upgrade to.
pub(crate) fn upgrade(head: &request::Parts, present: PresentHeaders) -> Option<HeaderValue> {
    if !present.hop_by_hop {
        return None;
    }
    // Some upgrades are refused by ignoring them (RFC 9110 §7.8). Clients can speak h2c without an upgrade, and the
    // settings in such a request would bypass all checks. An upgrade to TLS would end at the instance, which offers
    // none here, and some clients ask for it with each request.
    let to = head.headers.get(UPGRADE).filter(|to| !items(to).any(is_refused))?;
    let wants = head.version == Version::HTTP_11 && any_contains(&head.headers, CONNECTION, "upgrade");
    wants.then(|| to.clone())
}

fn is_refused(protocol: &[u8]) -> bool {
    let name = protocol.split(|byte| *byte == b'/').next().unwrap_or_default();
    name.eq_ignore_ascii_case(b"h2c") || name.eq_ignore_ascii_case(b"tls")
}

/// Whether the client waits for permission before it sends its body (RFC 9110 §10.1.1).
pub(crate) fn expects_continue(head: &request::Parts, present: PresentHeaders) -> bool {
    present.hop_by_hop && any_contains(&head.headers, EXPECT, "100-continue")
}

/// `application/grpc`, alone or with the encoding of its messages. `application/grpc-web` is another protocol.
pub(crate) fn is_grpc(headers: &HeaderMap, present: PresentHeaders) -> bool {
    let is_grpc = |content: &HeaderValue| {
        let rest = content.as_bytes().strip_prefix(b"application/grpc");
        rest.is_some_and(|rest| matches!(rest.trim_ascii_start(), [] | [b'+' | b';', ..]))
    };
    present.content_type && headers.get(CONTENT_TYPE).is_some_and(is_grpc)
}

/// The time limit that a gRPC call states.
pub(crate) fn grpc_timeout(headers: &HeaderMap) -> Option<std::time::Duration> {
    let text = headers.get(GRPC_TIMEOUT)?.to_str().ok()?;
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let count: u64 =
        digits.parse().ok().filter(|_| digits.len() <= 8 && digits.bytes().all(|b| b.is_ascii_digit()))?;
    let nanos = match unit {
        "H" => 3_600_000_000_000,
        "M" => 60_000_000_000,
        "S" => 1_000_000_000,
        "m" => 1_000_000,
        "u" => 1_000,
        "n" => 1,
        _ => return None,
    };
    Some(std::time::Duration::from_nanos(count.saturating_mul(nanos)))
}

/// Whether a request may be done twice (RFC 9110 §9.2.2).
pub(crate) fn is_idempotent(method: &Method) -> bool {
    matches!(
        *method,
        Method::GET | Method::HEAD | Method::OPTIONS | Method::TRACE | Method::PUT | Method::DELETE
    )
}

/// Turns a client's head into what an instance gets, except for the version and the form of the target.
pub(crate) fn prepare(
    head: &mut request::Parts,
    present: PresentHeaders,
    host: &Host,
    origin: Origin<'_>,
) -> Forwarded {
    let trailers = present.te && any_contains(&head.headers, TE, "trailers");
    if present.hop_by_hop || present.te && !trailers {
        remove_hop_by_hop(&mut head.headers);
    }
    if trailers {
        head.headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    if present.underscored {
        origin::remove_imitations(&mut head.headers);
    }
    let mut forwarded = Forwarded::new(origin, &host.header);
    if present.forwarded {
        forwarded.take_over(&mut head.headers, origin.trusted);
    }
    forwarded
}

/// Adapts a head to an HTTP/1.1 instance: a Host header, a target without a host, one line of cookies.
pub(crate) fn for_http1(head: &mut request::Parts, present: PresentHeaders, host: &Host) {
    let named_by_header = head.uri.authority().is_none() && head.version == Version::HTTP_11;
    head.version = Version::HTTP_11;
    if present.te {
        head.headers.remove(TE);
    }
    if !named_by_header {
        head.headers.insert(HOST, host.header.clone());
        let path = head.uri.path_and_query().cloned().unwrap_or_else(|| PathAndQuery::from_static("/"));
        head.uri = Uri::from(path);
    }
    if present.cookie {
        join_cookies(&mut head.headers);
    }
}

/// Adapts a head to an HTTP/2 instance: everything in the target, and no Host header.
pub(crate) fn for_http2(head: &mut request::Parts, forwarded: &Forwarded, host: &Host) {
    head.version = Version::HTTP_2;
    head.headers.remove(HOST);
    head.headers.extend(forwarded.headers().map(|(name, value)| (name, value.clone())));
    let mut parts = http::uri::Parts::default();
    parts.scheme = Some(Scheme::HTTP);
    parts.authority = Some(host.authority.clone());
    parts.path_and_query =
        Some(head.uri.path_and_query().cloned().unwrap_or_else(|| PathAndQuery::from_static("/")));
    // All three parts are there and valid, so it can't fail.
    if let Ok(uri) = Uri::from_parts(parts) {
        head.uri = uri;
    }
}

/// Removes the hop-by-hop headers.
pub(crate) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    let is_hop_by_hop = |name: &&HeaderName| is_hop_by_hop(name.as_str());
    for _ in 0..headers.keys().filter(is_hop_by_hop).count() {
        let Some(name) = headers.keys().find(is_hop_by_hop).cloned() else { return };
        if name == CONNECTION {
            for named in named_by_connection(headers) {
                headers.remove(named);
            }
        }
        if name == TRANSFER_ENCODING {
            // It says where the message ended, whatever the length claims (RFC 9112 §6.3).
            headers.remove(CONTENT_LENGTH);
        }
        headers.remove(name);
    }
}

/// The headers that Connection names.
fn named_by_connection(headers: &HeaderMap) -> Vec<HeaderName> {
    // By far the most common values. They name headers that are removed in any case.
    let usual =
        |value: &[u8]| value.eq_ignore_ascii_case(b"keep-alive") || value.eq_ignore_ascii_case(b"close");
    let values = headers.get_all(CONNECTION).iter().filter(|value| !usual(value.as_bytes()));
    values
        .flat_map(items)
        .filter_map(|name| HeaderName::from_bytes(name).ok())
        // Headers that say where a message ends or what host it is for are never hop-by-hop.
        .filter(|name| ![HOST, CONTENT_LENGTH, TRANSFER_ENCODING, TRAILER].contains(name))
        .collect()
}

/// HTTP/2 may send each cookie alone; HTTP/1.1 has one line of them (RFC 9113 §8.2.3).
fn join_cookies(headers: &mut HeaderMap) {
    let mut cookies = headers.get_all(COOKIE).iter();
    if cookies.next().is_none() || cookies.next().is_none() {
        return;
    }
    let all: Vec<&[u8]> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if let Ok(value) = HeaderValue::from_bytes(&all.join(&b"; "[..])) {
        headers.insert(COOKIE, value);
    }
}

/// The value of a cookie (RFC 6265 §5.4). Names of cookies are case-sensitive.
pub(crate) fn cookie<'a>(headers: &'a HeaderMap, name: &'a str) -> Option<&'a [u8]> {
    cookies(headers, name).next()
}

/// The same for all cookies of that name, which have different paths or domains.
pub(crate) fn cookies<'a>(headers: &'a HeaderMap, name: &'a str) -> impl Iterator<Item = &'a [u8]> {
    let cookies = headers.get_all(COOKIE).iter();
    let pairs = cookies.flat_map(|value| value.as_bytes().split(|byte| *byte == b';'));
    pairs.filter_map(|pair| pair.trim_ascii().strip_prefix(name.as_bytes())?.strip_prefix(b"="))
}

/// Whether a header that is a list contains this word, in any case. The list may have several lines.
fn any_contains(headers: &HeaderMap, header: HeaderName, word: &str) -> bool {
    headers.get_all(header).iter().any(|value| contains(value, word))
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;
    use crate::message::origin::address_text;

    fn head(build: impl FnOnce(request::Builder) -> request::Builder) -> request::Parts {
        build(Request::builder()).body(()).unwrap().into_parts().0
    }

    fn host(name: &'static str) -> Host {
        Authority::from_static(name).try_into().unwrap()
    }

    fn prepared(head: &mut request::Parts, host: &Host, trusted: bool) {
        let client = address_text("::ffff:10.0.0.9".parse().unwrap());
        let origin = Origin { peer: &client, client: &client, tls: true, trusted };
        let forwarded = prepare(head, PresentHeaders::among(&head.headers), host, origin);
        for (name, value) in forwarded.headers() {
            assert!(head.headers.insert(name, value.clone()).is_none());
        }
    }

    /// Guarantee F-2: hop-by-hop headers are not passed on, but gRPC keeps its `te: trailers`.
    #[test]
    fn hop_by_hop_headers_are_taken_off() {
        let mut head = head(|head| {
            head.uri("/")
                .header("host", "a.example")
                .header("connection", "close, X-Private, host, content-length")
                .header("x-private", "1")
                .header("content-length", "3")
                .header("keep-alive", "timeout=5")
                .header("proxy-authorization", "x")
                .header("te", "gzip, Trailers;q=1")
                .header("upgrade", "foo")
                .header("x-kept", "1")
        });
        let authority = check(&head, &mut None).unwrap();
        prepared(&mut head, &authority, false);
        let mut names: Vec<&str> = head.headers.keys().map(HeaderName::as_str).collect();
        names.sort_unstable();
        assert_eq!(
            names,
            [
                "content-length",
                "host",
                "te",
                "x-forwarded-for",
                "x-forwarded-host",
                "x-forwarded-proto",
                "x-kept",
                "x-real-ip"
            ]
        );
        assert_eq!(head.headers["te"], "trailers");
    }

    /// Guarantee F-2: Transfer-Encoding decides where a message ends, and not a length beside it. A byte that is not
    /// text does not hide the rest of its header.
    #[test]
    fn no_header_contradicts_or_hides_another() {
        let mut headers = head(|head| {
            head.header("transfer-encoding", "chunked")
                .header("content-length", "3")
                .header("connection", &b"\xff, x-private, transfer-encoding"[..])
                .header("x-private", "1")
        })
        .headers;
        remove_hop_by_hop(&mut headers);
        assert!(headers.is_empty(), "{headers:?}");
        let to_h2c = head(|head| {
            head.version(Version::HTTP_11)
                .header("connection", "upgrade")
                .header("upgrade", &b"\xff, h2c"[..])
        });
        assert_eq!(upgrade(&to_h2c, PresentHeaders::among(&to_h2c.headers)), None);
    }

    /// Guarantee F-2: instances learn where a request comes from, and clients can't forge it.
    #[test]
    fn forwarded_headers_are_replaced_or_added_to() {
        let came = |trusted| {
            let mut head = head(|head| {
                head.header("host", "a.example")
                    .header("x-forwarded-for", "1.2.3.4")
                    .header("x-forwarded-for", "5.6.7.8")
                    .header("x-forwarded-proto", "gopher")
                    .header("forwarded", "for=1.2.3.4")
                    .header("x-real-ip", "1.2.3.4")
                    .header("x-forwarded-port", "70")
                    .header("x_forwarded-for", "1.2.3.4")
                    .header("X_Real_IP", "1.2.3.4")
                    .header("content_length", "9")
                    .header("transfer_encoding", "chunked")
                    .header("my_header", "1")
            });
            prepared(&mut head, &host("a.example"), trusted);
            assert_eq!(head.headers["x-real-ip"] == "1.2.3.4", trusted);
            for name in ["forwarded", "x-forwarded-port"] {
                assert_eq!(head.headers.contains_key(name), trusted, "{name}");
            }
            assert!(head.headers.keys().all(|name| !name.as_str().contains('_') || name == "my_header"));
            assert!(head.headers.contains_key("my_header"));
            ["x-forwarded-for", "x-forwarded-proto", "x-forwarded-host"]
                .map(|name| head.headers[name].to_str().unwrap().to_owned())
        };
        assert_eq!(came(false), ["10.0.0.9", "https", "a.example"]);
        assert_eq!(came(true), ["1.2.3.4, 5.6.7.8, 10.0.0.9", "gopher", "a.example"]);
    }

    #[test]
    fn te_is_reduced_to_trailers_without_other_hop_by_hop_headers() {
        for (said, passed) in [("trailers", &["trailers"][..]), ("deflate", &[])] {
            let mut head = head(|head| head.header("te", "gzip").header("te", said));
            prepared(&mut head, &host("a"), false);
            assert_eq!(head.headers.get_all(TE).iter().collect::<Vec<_>>(), passed);
        }
    }

    #[test]
    fn each_request_of_a_connection_has_its_own_host() {
        let mut before = None;
        for name in ["a", "a", "A", "b"] {
            let head = head(|head| head.uri(format!("http://{name}/")).version(Version::HTTP_2));
            assert_eq!(check(&head, &mut before).unwrap().header, name);
        }
    }

    #[test]
    fn a_request_is_for_one_host() {
        let with = |uri: &'static str, version, hosts: &[&str]| {
            let head = head(|mut head| {
                for host in hosts {
                    head = head.header("host", *host);
                }
                head.uri(uri).version(version)
            });
            check(&head, &mut None).map(|host| host.authority.to_string())
        };
        use HeadError::{HostInvalid, Hosts, NoHost};
        assert_eq!(with("/", Version::HTTP_11, &["a"]).unwrap(), "a");
        assert_eq!(with("/", Version::HTTP_11, &[]), Err(NoHost));
        assert_eq!(with("/", Version::HTTP_11, &["a", "a"]), Err(Hosts));
        assert_eq!(with("/", Version::HTTP_11, &["a b"]), Err(HostInvalid));
        assert_eq!(with("/", Version::HTTP_11, &["u@a"]), Err(HostInvalid));
        assert_eq!(with("/", Version::HTTP_11, &[""]), Err(HostInvalid));
        assert_eq!(with("http://b/", Version::HTTP_11, &["a"]).unwrap(), "b");
        assert_eq!(with("http://b/", Version::HTTP_2, &["a"]), Err(Hosts));
        assert_eq!(with("http://b/", Version::HTTP_2, &[]).unwrap(), "b");
        assert!(with("/", Version::HTTP_10, &[]).is_ok());
    }

    #[test]
    fn each_version_gets_its_form_of_the_target() {
        let mut one = head(|head| {
            head.uri("http://b:1/x?y")
                .version(Version::HTTP_2)
                .header("cookie", "a=1")
                .header("cookie", "b=2")
        });
        let present = PresentHeaders::among(&one.headers);
        for_http1(&mut one, present, &host("b:1"));
        assert_eq!((one.uri.to_string(), one.version), ("/x?y".to_owned(), Version::HTTP_11));
        assert_eq!(
            (&one.headers["host"], &one.headers["cookie"]),
            (&"b:1".parse().unwrap(), &"a=1; b=2".parse().unwrap())
        );

        let mut other = head(|head| head.uri("/x?y").header("host", "a"));
        let (to, client) = (host("a"), address_text("10.0.0.9".parse().unwrap()));
        let origin = Origin { peer: &client, client: &client, tls: true, trusted: false };
        let forwarded = prepare(&mut other, PresentHeaders::default(), &to, origin);
        for_http2(&mut other, &forwarded, &to);
        assert_eq!(other.headers["x-forwarded-host"], "a");
        assert_eq!(other.uri.to_string(), "http://a/x?y");
        assert!(!other.headers.contains_key("host"));
    }

    #[test]
    fn upgrades_are_for_http_1_1_and_not_to_http_2() {
        let to = |version, connection: &str, to: &str| {
            let head =
                head(|head| head.version(version).header("connection", connection).header("upgrade", to));
            upgrade(&head, PresentHeaders::among(&head.headers)).is_some()
        };
        assert!(to(Version::HTTP_11, "keep-alive, Upgrade", "websocket"));
        assert!(!to(Version::HTTP_11, "keep-alive", "websocket"));
        assert!(!to(Version::HTTP_10, "upgrade", "websocket"));
        assert!(!to(Version::HTTP_11, "upgrade, http2-settings", "h2c"));
        assert!(!to(Version::HTTP_11, "Upgrade", "TLS/1.2"));
    }

    #[test]
    fn grpc_is_told_from_its_namesakes() {
        let is_grpc = |kind: &str| {
            let head = head(|head| head.header("content-type", kind));
            is_grpc(&head.headers, PresentHeaders::among(&head.headers))
        };
        for kind in ["application/grpc", "application/grpc+proto", "application/grpc;charset=utf-8"] {
            assert!(is_grpc(kind), "{kind}");
        }
        for kind in ["application/grpc-web", "application/grpc-web+proto", "application/grpcx", "text/plain"]
        {
            assert!(!is_grpc(kind), "{kind}");
        }
    }

    #[test]
    fn a_cookie_is_found_by_its_name() {
        let head = head(|head| head.header("cookie", "xid=1; ID=2;id=a=b").header("cookie", "last=3; none"));
        let cookie = |name| cookie(&head.headers, name).map(|value| str::from_utf8(value).unwrap());
        assert_eq!(
            [cookie("id"), cookie("last"), cookie("none"), cookie("x")],
            [Some("a=b"), Some("3"), None, None]
        );
    }

    #[test]
    fn grpc_says_how_long() {
        let says = |text: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert("grpc-timeout", HeaderValue::from_bytes(text.as_bytes()).unwrap());
            grpc_timeout(&headers).map(|timeout| timeout.as_micros())
        };
        assert_eq!(
            [says("100m"), says("2S"), says("1H")],
            [Some(100_000), Some(2_000_000), Some(3_600_000_000)]
        );
        assert_eq!([says(""), says("m"), says("-1m"), says("123456789m"), says("5x"), says("5é")], [None; 6]);
    }
}
