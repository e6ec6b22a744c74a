//! What web pages may do. A browser sends requests for any page that its user visits, with that user's network,
//! cookies and certificates.

use std::net::IpAddr;

use bramah_cell::Cell;
use bramah_wire::v1::failure::Code;
use http::HeaderMap;
use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, COOKIE,
    HOST, ORIGIN,
};
use http::request::Parts;
use http::uri::Authority;

use crate::problem::{Problem, Result};
use crate::response::{Response, with_header};

/// The rules for browsers at one replica.
pub(crate) struct BrowserPolicy {
    cell: Cell,
    tls: bool,
    /// Contains the id of the cell, because all ports of a host share their cookies.
    cookie_name: String,
}

impl BrowserPolicy {
    pub(crate) fn new(cell: Cell, tls: bool) -> Self {
        Self { cookie_name: format!("bramah_{:016x}", cell.status().cell_id), cell, tls }
    }

    /// Refuses a change that a page of another origin asks for. Other programs send neither header.
    pub(crate) fn permit_change(&self, head: &Parts, has_token: bool) -> Result<()> {
        let origin = head.headers.get(ORIGIN).map(|origin| origin.to_str().unwrap_or_default());
        let is_own = match head.headers.get("sec-fetch-site") {
            Some(site) => site == "same-origin" || site == "none",
            // Browsers send that header only to HTTPS and to loopback.
            None => origin.is_none_or(|origin| is_origin_of(head, origin)),
        };
        if !is_own {
            return Err(Problem::new(
                Code::PermissionDenied,
                "a cross-origin web page may not change this cell",
            ));
        }
        // A site can point its own name at this replica (DNS rebinding). It has no token then, and cannot use HTTPS.
        match origin.and_then(|origin| origin.strip_prefix("http://")) {
            Some(address) if !has_token && !self.is_own_name(address) => Err(Problem::new(
                Code::PermissionDenied,
                "the host name of this page is not that of a member, so it could belong to another site; \
                 open the page by a member's address or over HTTPS, or sign in with a token",
            )),
            _ => Ok(()),
        }
    }

    /// Whether no other site can have the host of this address.
    fn is_own_name(&self, address: &str) -> bool {
        let Ok(address) = address.parse::<Authority>() else { return false };
        let host = address.host().trim_matches(['[', ']']);
        let is_of_member = || self.member_addresses().any(|member| member.host().eq_ignore_ascii_case(host));
        !host.contains('.') || host.parse::<IpAddr>().is_ok() || is_of_member()
    }

    fn member_addresses(&self) -> impl Iterator<Item = Authority> {
        // Other characters have a meaning in a content security policy.
        let is_plain = |text: &String| {
            text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte))
        };
        let addresses = self.cell.members().into_iter().map(|(_, member, _)| member.client_address);
        addresses.filter(is_plain).filter_map(|address| address.to_ascii_lowercase().parse().ok())
    }

    /// The origins of the dashboards of all members.
    pub(crate) fn member_origins(&self) -> Vec<String> {
        let scheme = if self.tls { "https" } else { "http" };
        self.member_addresses().map(|address| format!("{scheme}://{address}")).collect()
    }

    /// Lets the dashboard of a member read the answer, so that it stays live while its own replica is down.
    pub(crate) fn share_with_members(&self, headers: &HeaderMap, response: Response) -> Response {
        let Some(origin) = headers.get(ORIGIN).and_then(|origin| origin.to_str().ok()) else {
            return response;
        };
        let by_number = origin.replace("://localhost:", "://127.0.0.1:");
        if !self.member_origins().iter().any(|member| member == origin || *member == by_number) {
            return response;
        }
        let response = with_header(response, ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        with_header(
            with_header(response, ACCESS_CONTROL_ALLOW_CREDENTIALS, "true"),
            ACCESS_CONTROL_EXPOSE_HEADERS,
            "ETag, Bramah-Generation",
        )
    }

    /// The token with which the browser has signed in.
    pub(crate) fn token<'a>(&self, headers: &'a HeaderMap) -> Option<&'a str> {
        // The cookies of other programs on this host need not be text.
        let cookies =
            headers.get_all(COOKIE).iter().flat_map(|list| list.as_bytes().split(|byte| *byte == b';'));
        let mut cookies = cookies.filter_map(|cookie| str::from_utf8(cookie).ok()?.trim().split_once('='));
        cookies.find(|(name, _)| *name == self.cookie_name).map(|(_, token)| token)
    }

    /// The value of `Set-Cookie` that stores a token until the browser is closed, or removes it.
    pub(crate) fn cookie(&self, headers: &HeaderMap, token: Option<&str>) -> String {
        // A proxy may speak TLS in place of the replica.
        let is_https =
            headers.get(ORIGIN).map_or(self.tls, |origin| origin.as_bytes().starts_with(b"https:"));
        let secure = if is_https { "; Secure" } else { "" };
        format!("{}={}; HttpOnly; SameSite=Strict{secure}", self.cookie_name, token.unwrap_or("; Max-Age=0"))
    }
}

fn is_origin_of(head: &Parts, origin: &str) -> bool {
    let host = head.uri.authority().map(Authority::as_str).or_else(|| head.headers.get(HOST)?.to_str().ok());
    origin.split_once("://").zip(host).is_some_and(|((_, origin), host)| origin.eq_ignore_ascii_case(host))
}
