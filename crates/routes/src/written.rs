//! A table as it is written in TOML.

use std::collections::BTreeMap;

use serde::Deserialize;
use toml::Spanned;

pub(crate) type Text = Option<Spanned<String>>;
pub(crate) type Texts = Option<Spanned<List>>;
pub(crate) type Map = BTreeMap<String, Spanned<String>>;

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a text in quotes, or a list of them such as [\"a\", \"b\"]")]
pub(crate) enum List {
    One(String),
    Many(Vec<String>),
}

impl List {
    pub(crate) fn items(&self) -> &[String] {
        match self {
            List::One(one) => std::slice::from_ref(one),
            List::Many(many) => many,
        }
    }
}

/// The keys beside the routes are defaults for all HTTP routes.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct File {
    pub(crate) route: Vec<Spanned<WrittenRoute>>,
    pub(crate) tcp: Vec<Spanned<WrittenTcp>>,
    pub(crate) request_headers: Map,
    pub(crate) response_headers: Map,
    pub(crate) error_pages: Map,
    pub(crate) trusted_proxies: Texts,
    pub(crate) compress: Option<bool>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a route, which begins with [[route]]")]
pub(crate) struct WrittenRoute {
    pub(crate) name: Text,
    pub(crate) host: Texts,
    pub(crate) path: Text,
    pub(crate) exact_path: Text,
    pub(crate) method: Texts,
    pub(crate) match_headers: Map,
    pub(crate) max_body: Option<Spanned<toml::Value>>,
    pub(crate) to: Vec<Spanned<WrittenTarget>>,
    pub(crate) redirect: Text,
    pub(crate) redirect_status: Option<u16>,
    pub(crate) respond: Option<Spanned<WrittenResponse>>,
    pub(crate) strip_prefix: bool,
    pub(crate) replace_prefix: Text,
    pub(crate) request_headers: Map,
    pub(crate) response_headers: Map,
    pub(crate) policy: Text,
    pub(crate) hash_by: Text,
    pub(crate) affinity_cookie: Text,
    pub(crate) timeout: Text,
    pub(crate) try_timeout: Text,
    pub(crate) stream_timeout: Text,
    pub(crate) failure_statuses: Option<Spanned<Vec<u16>>>,
    pub(crate) close_on_down: Option<bool>,
    pub(crate) allow_http: Option<bool>,
    pub(crate) acme: Option<bool>,
    pub(crate) compress: Option<bool>,
    pub(crate) error_pages: Map,
    pub(crate) trusted_proxies: Texts,
    pub(crate) allow: Texts,
    pub(crate) deny: Texts,
    pub(crate) basic_auth: Texts,
    pub(crate) forward_auth: Option<Spanned<WrittenAuth>>,
    pub(crate) rate_limit: Text,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a TCP route, which begins with [[tcp]]")]
pub(crate) struct WrittenTcp {
    name: Spanned<String>,
    to: Vec<Spanned<WrittenTarget>>,
    policy: Text,
    hash_by: Text,
    stream_timeout: Text,
    close_on_down: Option<bool>,
    allow: Texts,
    deny: Texts,
}

impl From<WrittenTcp> for WrittenRoute {
    fn from(
        WrittenTcp { name, to, policy, hash_by, stream_timeout, close_on_down, allow, deny }: WrittenTcp,
    ) -> Self {
        WrittenRoute {
            name: Some(name),
            to,
            policy,
            hash_by,
            stream_timeout,
            close_on_down,
            allow,
            deny,
            ..Self::default()
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a target such as { service = \"web\" }")]
pub(crate) struct WrittenTarget {
    pub(crate) service: Option<String>,
    pub(crate) tag: Option<String>,
    pub(crate) leader: Option<String>,
    pub(crate) address: Option<String>,
    pub(crate) weight: Option<u32>,
    pub(crate) tls: Option<bool>,
    pub(crate) tls_name: Option<String>,
    pub(crate) tls_ca: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a response such as { status = 200, body = \"ok\" }")]
pub(crate) struct WrittenResponse {
    pub(crate) status: Option<u16>,
    pub(crate) body: Option<String>,
}

#[derive(Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "a table such as { to = { service = \"auth\" }, path = \"/verify\" }"
)]
pub(crate) struct WrittenAuth {
    pub(crate) to: WrittenTarget,
    pub(crate) path: String,
    #[serde(default)]
    pub(crate) copy_headers: Vec<String>,
}

/// Replaces the words of Rust in a message of the parser.
pub(crate) fn in_plain_words(message: &str) -> String {
    let words = [
        ("expected u16", "expected a status such as 404, without quotes"),
        ("expected u32", "expected a whole number from 0, without quotes"),
        ("expected a boolean", "expected true or false, without quotes"),
        ("expected a string", "expected a text in quotes"),
        ("expected a sequence", "expected a list in square brackets"),
        ("expected a map", "expected names with values, such as { name = \"value\" }"),
        ("type: sequence", "type: list"),
        ("type: map", "type: table"),
    ];
    words.iter().fold(message.to_owned(), |message, (rust, plain)| message.replace(rust, plain))
}
