//! Reads and validates the value of each key.

use std::sync::Arc;
use std::time::Duration;

use bramah_wire::registry::{valid_name, valid_tag};
use http::{HeaderName, HeaderValue, Method, StatusCode};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName};

use crate::path::{is_dots, readings};
use crate::route::{Backend, ForwardAuth, Target, host_and_port};
use crate::rules::{Page, TargetTls};
use crate::size::parse_size;
use crate::written::{WrittenAuth, WrittenResponse, WrittenTarget};

/// The names of the load balancing policies. Those from `maglev` on hash a key.
pub const POLICIES: [&str; 12] = [
    "automatic",
    "round-robin",
    "random",
    "smooth-weighted",
    "weighted-random",
    "least-request",
    "p2c",
    "ewma",
    "maglev",
    "ring",
    "bounded-maglev",
    "bounded-ring",
];

const MAX_WEIGHT: u32 = 1_000_000;
/// A higher one takes seconds.
const MAX_BCRYPT_COST: u32 = 14;
const MAX_PATH_BYTES: usize = 1_024;
const MAX_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3_600);
/// Headers that frame a message or belong to one connection, and those that instances must be able to trust.
const RESERVED_HEADERS: [&str; 12] = [
    "connection",
    "content-length",
    "expect",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "x-forwarded-for",
    "x-forwarded-sequencer",
    "x-forwarded-client-subject",
];

pub(crate) fn target(written: &WrittenTarget) -> Result<Target, String> {
    let WrittenTarget { service, tag, leader, address, weight, .. } = written;
    let backend = match (service, tag, leader, address) {
        (Some(service), tag, None, None) => {
            valid_name("service", service).map_err(|invalid| {
                format!(
                    "{invalid}; for a service of Consul's API, write the name of its directory in /services"
                )
            })?;
            tag.as_deref().map_or(Ok(()), valid_tag).map_err(|invalid| invalid.to_string())?;
            Backend::Service { service: service.clone(), tag: tag.clone() }
        }
        (None, None, Some(path), None) => {
            let is_part = |part: &str| {
                !part.is_empty() && !is_dots(part.as_bytes()) && !part.contains(char::is_control)
            };
            if !path.strip_prefix('/').is_some_and(|rest| rest.split('/').all(is_part))
                || path.len() > MAX_PATH_BYTES
            {
                return Err(format!("{path:?} is not the path of an election, such as /db/primary"));
            }
            Backend::Leader(path.clone())
        }
        (None, None, None, Some(address))
            if host_and_port(address).is_some() && !address.contains(['/', '@']) =>
        {
            Backend::Address(address.trim().to_owned())
        }
        (None, None, None, Some(address)) => {
            return Err(format!("{address:?} is not an address; write HOST:PORT"));
        }
        _ => {
            return Err(
                "a target has one of `service`, `leader` and `address`, and only a service has a `tag`"
                    .into(),
            );
        }
    };
    match weight.unwrap_or(1) {
        weight @ ..=MAX_WEIGHT => Ok(Target { backend, weight, tls: target_tls(written)? }),
        weight => Err(format!("the weight {weight} is more than {MAX_WEIGHT}")),
    }
}

pub(crate) fn name(text: &str) -> Result<String, String> {
    let is_valid = (1..=256).contains(&text.len()) && !text.contains(char::is_control);
    is_valid
        .then(|| text.to_owned())
        .ok_or_else(|| "a name has 1 to 256 bytes, and no control characters".into())
}

pub(crate) fn host(text: &str) -> Result<String, String> {
    let host = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
    };
    let bracketed = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    match host.strip_prefix("*.").unwrap_or(&host) {
        _ if host == "*" => Ok(String::new()),
        _ if bracketed.is_some_and(|address| address.parse::<std::net::Ipv6Addr>().is_ok()) => Ok(host),
        name if name.len() <= 253 && name.split('.').all(is_label) => Ok(host),
        name if !name.is_ascii() => {
            Err(format!("{text:?} is not ASCII; write the name as clients send it, with xn--"))
        }
        _ => Err(format!(
            "{text:?} is not a host; write a name without scheme, port or path, such as shop.example or *.example"
        )),
    }
}

pub(crate) fn prefix(text: &str) -> Result<String, String> {
    let [others @ .., literal] = readings(text);
    if !text.starts_with('/') || text.len() > MAX_PATH_BYTES {
        Err(format!("{text:?} is not a path; it begins with / and has at most {MAX_PATH_BYTES} bytes"))
    } else if text.contains(['*', '?', '#']) || text.contains(char::is_control) || text.ends_with(' ') {
        Err(format!(
            "{text:?} is not a plain prefix; /api matches /api and all below it, without a wildcard or a query"
        ))
    } else if others.iter().any(|reading| *reading != literal)
        || literal.iter().any(|segment| is_dots(segment))
    {
        Err(format!("servers read {text:?} in different ways; a prefix has no %2F, \\, ; or segment of dots"))
    } else {
        Ok(text.trim_end_matches('/').to_owned())
    }
}

pub(crate) fn template(text: &str) -> Result<String, String> {
    let filled = text.replace("{host}", "host").replace("{path}", "/path");
    let is_location =
        ["/", "http://", "https://"].iter().any(|start| filled.starts_with(start)) && !text.starts_with("//");
    if !is_location || filled.contains(['{', '}']) || !filled.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(format!(
            "{text:?} is not a location; write a path or a URL in ASCII, such as https://{{host}}{{path}}"
        ));
    }
    Ok(text.to_owned())
}

pub(crate) fn header(name: &str, value: &str) -> Result<(HeaderName, HeaderValue), String> {
    match (name.parse::<HeaderName>(), value.trim().parse()) {
        (Ok(name), _) if RESERVED_HEADERS.contains(&name.as_str()) => {
            Err(format!("only the proxy can set {name}"))
        }
        (Ok(name), _) if name == "host" && value.parse::<http::uri::Authority>().is_err() => {
            Err(format!("{value:?} is not a host"))
        }
        (Ok(name), Ok(value)) => Ok((name, value)),
        (Ok(_), Err(_)) => Err(format!("the value of {name} contains a control character")),
        (Err(_), _) => Err(format!("{name:?} is not a valid header name")),
    }
}

pub(crate) fn method(text: &str) -> Result<Method, String> {
    let name = text.trim().to_ascii_uppercase();
    let is_word =
        name.bytes().all(|it| it.is_ascii_uppercase() || it == b'-') && !matches!(&*name, "ANY" | "ALL");
    let method = name.parse().ok().filter(|_| is_word);
    method.ok_or_else(|| {
        format!("{text:?} is not a method; write one such as \"POST\", or a list such as [\"PUT\", \"POST\"]")
    })
}

pub(crate) fn header_pattern(name: &str, value: &str) -> Result<(HeaderName, String), String> {
    let name: HeaderName = name.parse().map_err(|_| format!("{name:?} is not a valid header name"))?;
    let pattern = value.trim().to_ascii_lowercase();
    let start = pattern.strip_suffix('*').unwrap_or(&pattern);
    if name == "host" {
        Err("use `host` to match the host".into())
    } else if pattern.is_empty()
        || pattern.ends_with(".*")
        || start.starts_with(['^', '~', '*'])
        || start.contains(char::is_control)
    {
        Err(format!(
            "{value:?} cannot match {name}; write its value, its beginning and a star, or \"*\" for any value"
        ))
    } else {
        Ok((name, pattern))
    }
}

/// As with `--max-body`, 0 is no limit.
pub(crate) fn body_limit(value: &toml::Value) -> Result<u64, String> {
    let bytes = match value {
        toml::Value::Integer(bytes) => u64::try_from(*bytes).ok(),
        other => other.as_str().and_then(parse_size),
    };
    let wrong = "`max_body` is a number with a unit, such as \"10MiB\" or \"500kB\", or 0 for no limit";
    bytes.map(|bytes| if bytes == 0 { u64::MAX } else { bytes }).ok_or_else(|| wrong.into())
}

pub(crate) fn policy(text: &str) -> Result<&'static str, String> {
    let known = POLICIES.into_iter().find(|name| name.eq_ignore_ascii_case(text));
    known.ok_or_else(|| format!("{text:?} is not a policy; write one of {}", POLICIES.join(", ")))
}

pub(crate) fn timeout(text: &str) -> Result<Duration, String> {
    let time = humantime::parse_duration(text)
        .ok()
        .filter(|time| (Duration::from_millis(1)..=MAX_TIMEOUT).contains(time));
    time.ok_or_else(|| format!("{text:?} is not a timeout; write 1ms to 365d with its unit, such as \"30s\""))
}

fn target_tls(
    WrittenTarget { tls, tls_name, tls_ca, .. }: &WrittenTarget,
) -> Result<Option<Arc<TargetTls>>, String> {
    if *tls != Some(true) && (tls_name.is_some() || tls_ca.is_some()) {
        return Err("`tls_name` and `tls_ca` need tls = true".into());
    }
    if let Some(name) = tls_name.as_deref().filter(|name| ServerName::try_from(*name).is_err()) {
        return Err(format!("{name:?} cannot be a name in a certificate"));
    }
    let read = |text: &String| {
        let lines = Vec::from_iter(text.lines().map(str::trim)).join("\n");
        let all = CertificateDer::pem_slice_iter(lines.as_bytes()).map(|it| it.map(|der| der.to_vec()));
        let all = all.collect::<Result<Vec<_>, _>>().ok().filter(|all| !all.is_empty());
        all.ok_or(
            "`tls_ca` is the text of a PEM file, from -----BEGIN CERTIFICATE----- on, between three quotes",
        )
    };
    let authorities = tls_ca.as_ref().map(read).transpose()?.unwrap_or_default();
    Ok(tls.map(|is_on| Arc::new(TargetTls { is_on, name: tls_name.clone(), authorities })))
}

/// A slash at its end counts.
pub(crate) fn whole_path(text: &str) -> Result<String, String> {
    prefix(text).map(|path| if text.ends_with('/') && !path.is_empty() { path + "/" } else { path })
}

pub(crate) fn new_prefix(text: &str) -> Result<String, String> {
    let is_sendable =
        text.bytes().all(|byte| byte.is_ascii_graphic()) && text.parse::<http::uri::PathAndQuery>().is_ok();
    whole_path(text).and_then(|path| {
        is_sendable
            .then_some(path)
            .ok_or_else(|| format!("{text:?} cannot be sent as it is; write a space as %20, and so on"))
    })
}

pub(crate) fn response(WrittenResponse { status, body }: &WrittenResponse) -> Result<Page, String> {
    let status = status.unwrap_or(200);
    let body = body.as_deref().unwrap_or_default();
    match StatusCode::from_u16(status) {
        Ok(_) if matches!(status, 204 | 304) && !body.is_empty() => {
            Err(format!("a response with the status {status} has no body"))
        }
        Ok(code) if (200..600).contains(&status) => Ok(Page::new(code, body)),
        _ => Err("the status of a response is from 200 to 599".into()),
    }
}

pub(crate) fn error_page(status: &str, body: &str) -> Result<(u16, Page), String> {
    let is_file_name =
        !body.contains(char::is_whitespace) && (body.starts_with('/') || body.ends_with(".html"));
    match status.parse::<StatusCode>() {
        Ok(_) if is_file_name => {
            Err(format!("{body:?} is the name of a file; write the text of the page itself"))
        }
        Ok(code) if code.is_client_error() || code.is_server_error() => {
            Ok((code.as_u16(), Page::new(code, body)))
        }
        _ => Err(format!("{status:?} is not the status of an error; write one from 400 to 599")),
    }
}

/// A line of `htpasswd`.
pub(crate) fn user(line: &str) -> Result<(String, String), String> {
    let is_bcrypt = |hash: &str| match Vec::from_iter(hash.split('$'))[..] {
        ["", "2a" | "2b" | "2y", cost, rest] => {
            cost.parse().is_ok_and(|cost| (4..=MAX_BCRYPT_COST).contains(&cost)) && rest.len() == 53
        }
        _ => false,
    };
    // The line may contain a password, so no message repeats it.
    let Some((user, hash)) = line.trim().split_once(':').filter(|(user, _)| name(user).is_ok()) else {
        return Err("write each user as \"NAME:HASH\", as `htpasswd -nB NAME` prints it".into());
    };
    let problem = match hash {
        _ if is_bcrypt(hash) => return Ok((user.to_owned(), hash.to_owned())),
        _ if hash.contains(['\n', ':']) => {
            "is followed by another user; write a list with one text for each".to_owned()
        }
        _ if is_bcrypt(&hash.replace("$$", "$")) => {
            "has $$ for each $, as in a Compose file; write single ones".to_owned()
        }
        _ if hash.contains("$apr1$") => {
            "is MD5, not bcrypt; create it again with `htpasswd -nB NAME`".to_owned()
        }
        _ => {
            format!("is not bcrypt with a cost of 4 to {MAX_BCRYPT_COST}; create it with `htpasswd -nB NAME`")
        }
    };
    Err(format!("the hash of {user} {problem}"))
}

pub(crate) fn forward_auth(
    WrittenAuth { to, path, copy_headers }: &WrittenAuth,
) -> Result<ForwardAuth, String> {
    let parsed = path.parse().ok().filter(|_| path.starts_with('/'));
    let copied = |name: &String| match header(name, "-")? {
        (name, _) if name == "host" => Err("the host cannot be copied".to_owned()),
        (name, _) => Ok(name),
    };
    Ok(ForwardAuth {
        target: Target { weight: 1, ..target(to)? },
        path: parsed.ok_or_else(|| format!("{path:?} is not a path such as /verify"))?,
        copy_headers: copy_headers.iter().map(copied).collect::<Result<_, _>>()?,
    })
}
