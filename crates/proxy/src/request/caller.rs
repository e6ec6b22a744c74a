//! Who has sent a request, as far as the proxy can trust that, and what a route's placeholders stand for.

use std::borrow::Cow;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;

use bramah_routes::internal::{Placeholder, fill};
use http::{HeaderMap, HeaderValue};

use super::client::Client;
use crate::message::head::Host;
use crate::message::origin::{FORWARDED_PROTO, Origin, REAL_IP, address_text, client_behind};
use crate::routing::active_route::ActiveRoute;

pub(super) struct Caller<'a> {
    client: &'a Client,
    pub(super) address: IpAddr,
    text: Cow<'a, HeaderValue>,
    /// Whether a trusted proxy has passed the request on.
    is_forwarded: bool,
    /// Whether the client has used HTTPS, here or at that proxy.
    pub(super) is_secure: bool,
    /// The host and the id of the request, if its route has placeholders.
    named: Option<Box<(Host, String)>>,
}

impl<'a> Caller<'a> {
    pub(super) fn of(client: &'a Client, route: &ActiveRoute, host: &Host, headers: &mut HeaderMap) -> Self {
        let proxies = &route.written.trusted_proxies;
        let is_listed = proxies.iter().any(|network| network.contains(&client.address.to_canonical()));
        if is_listed {
            // Load balancers pass this header on from anybody.
            headers.remove(REAL_IP);
        }
        let is_forwarded = is_listed || client.worker.shared.settings.trust_forwarded;
        let behind = is_forwarded.then(|| client_behind(headers, proxies)).flatten();
        let says_https =
            || headers.get(FORWARDED_PROTO).is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(b"https"));
        let random = || RandomState::new().hash_one(());
        Caller {
            client,
            address: behind.unwrap_or(client.address),
            text: behind.map_or(Cow::Borrowed(&client.address_text), |it| Cow::Owned(address_text(it))),
            is_forwarded,
            is_secure: client.tls || is_forwarded && says_https(),
            named: route
                .has_placeholders
                .then(|| Box::new((host.clone(), format!("{:016x}{:016x}", random(), random())))),
        }
    }

    pub(super) fn origin(&self) -> Origin<'_> {
        Origin {
            peer: &self.client.address_text,
            client: &self.text,
            tls: self.client.tls,
            trusted: self.is_forwarded,
        }
    }

    pub(super) fn request_id(&self) -> Option<&String> {
        self.named.as_deref().map(|(_, id)| id)
    }

    /// A value of the route, with its placeholders filled in.
    pub(super) fn filled(&self, value: &HeaderValue) -> HeaderValue {
        let Some((host, id)) = self.named.as_deref() else { return value.clone() };
        let filled = fill(value.as_bytes(), |placeholder, bytes| {
            bytes.extend_from_slice(match placeholder {
                Placeholder::Client => self.text.as_bytes(),
                Placeholder::RequestId => id.as_bytes(),
                Placeholder::Host => host.name().as_bytes(),
                Placeholder::Scheme if self.is_secure => b"https",
                Placeholder::Scheme => b"http",
            });
        });
        // Each part is valid in a header.
        filled.try_into().unwrap_or_else(|_| value.clone())
    }
}
