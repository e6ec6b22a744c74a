//! The definitions in `watches`.

use std::time::Duration;

use bramah_consul::fields::Fields;
use bramah_consul::filter::{Filter, Item};
use bramah_consul::probe::address_of;
use bramah_consul::problem::{Result, invalid, unsupported};
use bramah_consul::records::{Definition, HttpProbe, Probe};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Watch {
    /// Its type and its subject, for the log.
    pub(crate) name: String,
    /// What follows `/v1/`. It has a `?`.
    pub(crate) query: String,
    /// Whether the handler gets the only item of the list, in place of the list.
    pub(crate) is_of_one_key: bool,
    pub(crate) token: Option<String>,
    pub(crate) handler: Handler,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Handler {
    Command(Vec<String>),
    /// Its probe is the request, without a body.
    Http(Box<Definition>),
}

impl Watch {
    /// A watch of another `datacenter` than that of the host is refused.
    pub(super) fn of(fields: Fields<'_>, datacenter: Option<&str>) -> Result<Watch> {
        let text = |name: &str| fields.get::<String>(name);
        let required = |name: &str| {
            Some(text(name)?)
                .filter(|it| !it.is_empty())
                .ok_or_else(|| invalid(format_args!("`{name}` is missing")))
        };
        let kind = required("type")?;
        let (path, subject, item) = match kind.as_str() {
            "key" => ("kv/", required("key")?, None),
            "keyprefix" => ("kv/", required("prefix")?, None),
            "services" => ("catalog/services", String::new(), Some(Item::ServiceNode)),
            "nodes" => ("catalog/nodes", String::new(), Some(Item::Node)),
            "service" => ("health/service/", required("service")?, Some(Item::ServiceHealth)),
            "checks" if fields.has("service") => ("health/checks/", text("service")?, Some(Item::Check)),
            "checks" => {
                ("health/state/", required("state").unwrap_or_else(|_| "any".into()), Some(Item::Check))
            }
            other => return Err(unsupported(format_args!("watches of the type {other:?}"))),
        };
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.extend_keys_only::<_, &str>((kind == "keyprefix").then_some("recurse"));
        query.extend_keys_only::<_, &str>(fields.get::<bool>("passingonly")?.then_some("passing"));
        query.extend_keys_only::<_, &str>(fields.get::<bool>("stale")?.then_some("stale"));
        query.extend_pairs(texts(fields, "tag")?.into_iter().map(|tag| ("tag", tag)));
        if fields.has("filter") {
            Filter::parse(&text("filter")?, item.ok_or_else(|| invalid("keys have no `filter`"))?)?;
            query.append_pair("filter", &text("filter")?);
        }
        if fields.has("datacenter") {
            let wanted = text("datacenter")?;
            if datacenter.is_some_and(|own| !own.eq_ignore_ascii_case(&wanted)) {
                return Err(unsupported("other datacenters"));
            }
            query.append_pair("dc", &wanted);
        }
        let escaped = utf8_percent_encode(subject.trim_start_matches('/'), NON_ALPHANUMERIC);
        Ok(Watch {
            name: format!("{kind} {subject}").trim_end().to_owned(),
            query: format!("{path}{escaped}?{}", query.finish()),
            is_of_one_key: kind == "key",
            token: Some(text("token")?).filter(|token| !token.is_empty()),
            handler: handler(fields)?,
        })
    }
}

/// A field with one text or several.
fn texts(fields: Fields<'_>, name: &str) -> Result<Vec<String>> {
    match fields.value(name) {
        Some(Value::String(text)) => Ok(vec![text.clone()]),
        _ => fields.get(name),
    }
}

fn handler(fields: Fields<'_>) -> Result<Handler> {
    match fields.get::<String>("HandlerType")?.as_str() {
        "" | "script" if fields.has("args") => Ok(Handler::Command(texts(fields, "args")?)),
        "" | "script" if fields.has("handler") => {
            Ok(Handler::Command(vec!["/bin/sh".into(), "-c".into(), fields.get("handler")?]))
        }
        "http" => {
            let request = fields.object("HttpHandlerConfig")?;
            let probe = Probe::Http(HttpProbe {
                url: request.get("path")?,
                method: if request.has("method") { request.get("method")? } else { "POST".to_owned() },
                headers: request.get("header")?,
                body: String::new(),
                follows_redirects: true,
            });
            address_of(&probe).map_err(invalid)?;
            let timeout: Option<Duration> = request.duration("timeout")?;
            let tls_skip_verify = request.get("TLSSkipVerify")?;
            Ok(Handler::Http(Box::new(Definition {
                probe,
                timeout,
                tls_skip_verify,
                ..Definition::default()
            })))
        }
        _ => Err(invalid("it needs `args`, `handler`, or `handler_type = \"http\"`")),
    }
}
