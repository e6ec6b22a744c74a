//! The path, the parameters, the token and the body of a request.

use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, ORIGIN};
use http::request::Parts;
use http_body::Body;
use http_body_util::BodyExt;

use crate::duration;
use crate::problem::{Kind, Result, invalid};

/// Maximum size of a body.
pub const MAX_BODY_BYTES: usize = 512 << 10;
pub const TOKEN: &str = "x-consul-token";
pub const INDEX: &str = "x-consul-index";
pub const KNOWN_LEADER: &str = "x-consul-knownleader";
/// For how long a blocking query waits by default, and at most.
pub const WAIT: (Duration, Duration) = (Duration::from_secs(300), Duration::from_secs(600));

const BODY_LIMIT: Duration = Duration::from_secs(30);

/// Reads a body of at most `limit` bytes, and calls `charge` for each piece. It also takes the rest of a larger one, because many
/// clients read no answer before they have sent all.
pub async fn read_body(
    mut body: impl Body<Data = Bytes, Error: Display> + Unpin,
    limit: usize,
    mut charge: impl FnMut(usize) -> Result<()>,
) -> Result<Bytes> {
    let mut whole = Vec::new();
    let mut bytes = 0;
    let reading = async {
        while let Some(frame) = body.frame().await {
            let data = frame.map_err(invalid)?.into_data().unwrap_or_default();
            bytes += data.len();
            if bytes <= limit {
                charge(data.len())?;
                whole.extend_from_slice(&data);
            }
        }
        Ok(())
    };
    tokio::time::timeout(BODY_LIMIT, reading)
        .await
        .map_err(|_| invalid("the body of the request arrives too slowly"))??;
    if bytes > limit {
        // OpenTofu looks for the words `too large`, and then splits its state.
        return Err(Kind::TooLarge
            .because(format_args!("Request body({bytes} bytes) too large, max size: {limit} bytes")));
    }
    Ok(whole.into())
}

/// Load balancers and start scripts ask for `/` to see whether the API is up.
pub fn greeting(head: &Parts) -> Option<&'static str> {
    (head.uri.path() == "/" && head.method.is_safe()).then_some("Consul Agent")
}

/// It has no `Debug`, so that the token cannot reach a log.
pub struct Target {
    /// What follows `/v1/`, decoded.
    pub path: String,
    /// Whether the path has two slashes in a row. Those that are percent-encoded are meant as they are.
    pub has_doubled_slash: bool,
    pub parameters: Vec<(String, String)>,
    pub token: Option<String>,
}

impl Target {
    pub fn of(head: &Parts) -> Result<Target> {
        let elsewhere = || {
            Kind::NotFound
                .because("Consul's API is below /v1/. The dashboard is on the client port of a replica")
        };
        // Programs that join an address and a path often double the slash between them.
        let encoded = head.uri.path().strip_prefix("/v1/").ok_or_else(elsewhere)?.trim_start_matches('/');
        let path = percent_encoding::percent_decode_str(encoded);
        let path = path.decode_utf8().map_err(|_| invalid("the path is not UTF-8"))?.into_owned();
        let parameters =
            form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes()).into_owned().collect();
        let mut target = Target { path, has_doubled_slash: encoded.contains("//"), parameters, token: None };
        let header = |name| head.headers.get(name)?.to_str().ok().filter(|value| !value.is_empty());
        let bearer = || {
            header(AUTHORIZATION.as_str())?.split_once(' ').filter(|it| it.0.eq_ignore_ascii_case("bearer"))
        };
        target.token = target
            .text("token")
            .or_else(|| header(TOKEN))
            .or_else(|| Some(bearer()?.1))
            .map(|it| it.trim().to_owned());
        // Any site can point its own name at this port.
        if !head.method.is_safe() && head.headers.contains_key(ORIGIN) {
            return Err(Kind::Denied.because("Permission denied: a web page may not change this cell"));
        }
        Ok(target)
    }

    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.parameters.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub fn has(&self, name: &str) -> bool {
        self.all(name).next().is_some()
    }

    /// An empty parameter is absent.
    pub fn text<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        self.all(name).find(|value| !value.is_empty())
    }

    pub fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        self.all(name)
            .next()
            .map(|text| text.parse().map_err(|_| invalid(format_args!("Invalid {name}"))))
            .transpose()
    }

    /// A parameter without a value is true.
    pub fn switch(&self, name: &str) -> Result<bool> {
        match self.all(name).next() {
            Some("" | "1" | "t" | "T" | "true" | "True" | "TRUE") => Ok(true),
            None | Some("0" | "f" | "F" | "false" | "False" | "FALSE") => Ok(false),
            Some(_) => Err(invalid(format_args!("Invalid value for ?{name}"))),
        }
    }

    pub fn duration(&self, name: &str) -> Result<Option<Duration>> {
        self.text(name)
            .map(|text| duration::parse(text).ok_or_else(|| invalid(format_args!("Invalid {name} time"))))
            .transpose()
    }

    /// For how long it waits if it is a blocking query.
    pub fn wait(&self) -> Result<Duration> {
        Ok(self.duration("wait")?.filter(|wait| !wait.is_zero()).unwrap_or(WAIT.0).min(WAIT.1))
    }

    pub fn allows_stale(&self) -> bool {
        self.has("stale") || self.text("max_stale").is_some()
    }
}
