//! The paths of the API, and their handlers.

mod kv;
mod txn;
mod sessions;
mod lists;
mod local;
mod registering;
mod agents;
mod joining;

use std::sync::Arc;

use bramah_consul::filter::{Filter, Item};
use bramah_consul::problem::{Kind, Problem, Result, invalid, unsupported};
use bramah_consul::{agent_calls, names, registrations};
use bramah_machine::internal::consul::{Subject, Uuid};
use bramah_server_front::reports::metrics::RequestKind;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::Method;

use self::Handler::{Get, Keys, List, Put, Query};
use crate::blocking::Render;
use crate::call::Call;
use crate::hub::Topic;
use bramah_consul::answer::Answer;

type Answering = BoxFuture<'static, Result<Answer>>;

#[derive(Clone, Copy)]
pub(crate) enum Handler {
    Keys,
    /// A `GET` that can block.
    Query(fn(&Call) -> Result<Topic>, Render),
    /// A query that takes a `filter`.
    List(fn(&Call) -> Result<Topic>, Render, Item),
    Get(fn(Arc<Call>) -> Answering),
    Put(RequestKind, fn(Arc<Call>) -> Answering),
}

macro_rules! get {
    ($handler:path) => {
        Get(|call| async move { $handler(&call).await }.boxed())
    };
}

macro_rules! put {
    ($kind:ident, $handler:path) => {
        Put(RequestKind::$kind, |call| async move { $handler(&call).await }.boxed())
    };
}

/// The first one that matches counts. A name follows a path that ends with a slash.
const ROUTES: &[(&str, Handler)] = &[
    ("kv/", Keys),
    ("health/service/", List(service, lists::health_of_service, Item::ServiceHealth)),
    ("health/checks/", List(service, lists::checks_of_service, Item::Check)),
    ("health/node/", List(node, lists::checks_of_node, Item::Check)),
    ("health/state/", List(status, lists::checks_in_state, Item::Check)),
    ("health/connect/", List(service, lists::nothing, Item::ServiceHealth)),
    ("txn", put!(Transaction, txn::apply)),
    ("session/create", put!(Lock, sessions::create)),
    ("session/destroy/", put!(Lock, sessions::destroy)),
    ("session/renew/", put!(KeepAlive, sessions::renew)),
    ("session/info/", Query(all_sessions, sessions::info)),
    ("session/list", Query(all_sessions, sessions::list)),
    ("session/node/", Query(all_sessions, sessions::of_node)),
    ("agent/check/pass/", put!(KeepAlive, registering::heartbeat)),
    ("agent/check/warn/", put!(KeepAlive, registering::heartbeat)),
    ("agent/check/fail/", put!(KeepAlive, registering::heartbeat)),
    ("agent/check/update/", put!(KeepAlive, registering::heartbeat)),
    ("agent/check/register", put!(Write, registering::at_agent)),
    ("agent/check/deregister/", put!(Write, registering::at_agent)),
    ("agent/service/register", put!(Write, registering::at_agent)),
    ("agent/service/deregister/", put!(Write, registering::at_agent)),
    ("agent/service/maintenance/", put!(Write, registering::at_agent)),
    ("agent/maintenance", put!(Write, registering::at_agent)),
    ("agent/service/", Query(own_node, local::service)),
    ("agent/services", List(own_node, local::services, Item::Service)),
    ("agent/checks", List(own_node, local::checks, Item::Check)),
    ("agent/health/service/name/", Query(own_node, local::health_by_name)),
    ("agent/health/service/id/", Query(own_node, local::health_by_id)),
    ("agent/self", Query(own_node, local::itself)),
    ("agent/members", List(all_nodes, local::members, Item::Member)),
    ("agent/reload", put!(Administration, agents::reload)),
    ("agent/leave", put!(Administration, agents::leave)),
    ("agent/force-leave/", put!(Administration, agents::force_leave)),
    ("catalog/datacenters", get!(local::datacenters)),
    ("catalog/nodes", List(all_nodes, lists::nodes, Item::Node)),
    ("catalog/node/", List(node, lists::node, Item::Service)),
    ("catalog/node-services/", List(node, lists::node_services, Item::Service)),
    ("catalog/services", List(definitions, lists::services, Item::ServiceNode)),
    ("catalog/service/", List(service, lists::service, Item::ServiceNode)),
    ("catalog/connect/", List(service, lists::nothing, Item::ServiceNode)),
    ("catalog/register", put!(Write, registering::in_catalog)),
    ("catalog/deregister", put!(Write, registering::remove_from_catalog)),
    ("status/leader", get!(local::leader)),
    ("status/peers", get!(local::peers)),
    (agent_calls::JOIN, put!(Write, joining::join)),
    (agent_calls::HOLDINGS, Query(own_node, agents::holdings)),
    (agent_calls::FINDINGS, put!(Write, agents::findings)),
    (agent_calls::CHANGE, put!(Write, agents::change)),
    (agent_calls::PRUNE, put!(Write, agents::prune)),
    (agent_calls::DNS, put!(Read, agents::dns)),
];

/// Each method of each route, such as `PUT kv/`.
pub fn consul_routes() -> impl Iterator<Item = String> {
    ROUTES.iter().flat_map(|(path, handler)| {
        handler.methods().split(',').map(move |method| format!("{method} {path}"))
    })
}

/// The handler of a path, and where the name begins in it.
pub(crate) fn route(method: &Method, path: &str) -> Result<(Handler, usize)> {
    let matches =
        |(route, _): &&(&str, _)| if route.ends_with('/') { path.starts_with(route) } else { path == *route };
    let (route, handler) = ROUTES
        .iter()
        .find(matches)
        .or((path == "kv").then_some(&("kv", Keys)))
        .ok_or_else(|| unknown(path))?;
    let allowed = handler.methods();
    match allowed.split(',').any(|allowed| method == allowed) {
        true => Ok((*handler, route.len())),
        false => Err(Kind::WrongMethod { allowed }.because(format_args!("method {method} not allowed"))),
    }
}

fn unknown(path: &str) -> Problem {
    unsupported(match path.split('/').next().unwrap_or_default() {
        "acl" => "Consul's ACL system; use `bramah token` and `bramah acl`",
        "connect" | "config" | "discovery-chain" => "the service mesh",
        "agent" if path == "agent/metrics" => {
            "Consul's metrics; read /metrics on the client port of each replica, or ask `bramah agent`"
        }
        "query" => "prepared queries",
        "event" => "user events",
        "coordinate" => "network coordinates",
        "snapshot" => "Consul's snapshots; use `bramah backup`, or `consul kv export`",
        "operator" => "Consul's operator API; use `bramah member` and `bramah status`",
        _ => return unsupported(format_args!("/v1/{path}")),
    })
}

impl Handler {
    fn methods(self) -> &'static str {
        match self {
            Keys => "GET,PUT,DELETE",
            Query(..) | List(..) | Get(_) => "GET",
            Put(..) => "PUT",
        }
    }

    pub(crate) fn kind(self, method: &Method) -> RequestKind {
        match self {
            Keys if method != Method::GET => RequestKind::Write,
            Keys | Get(_) => RequestKind::Read,
            Query(..) | List(..) => RequestKind::List,
            Put(kind, _) => kind,
        }
    }

    pub(crate) fn answer(self, method: &Method, mut call: Call) -> Result<Answering> {
        // To ignore one of these would give a wrong answer.
        if let List(.., item) = self {
            call.filter = Filter::of(&call.target, item)?;
        } else if call.target.text("filter").is_some() {
            return Err(unsupported("`filter` at this path"));
        }
        let mut scopes = ["ns", "partition", "peer", "sameness-group"].into_iter();
        if let Some(name) = scopes.find(|name| call.target.text(name).is_some_and(|value| value != "default"))
        {
            return Err(unsupported(format_args!("namespaces, partitions and peers (`{name}`)")));
        }
        check_datacenter(&call, call.target.text("dc").unwrap_or_default())?;
        Ok(match self {
            Keys => kv::answer(method, call),
            Query(topic, render) | List(topic, render, _) => {
                let topic = topic(&call)?;
                Arc::new(call).query(topic, render).boxed()
            }
            Get(answer) | Put(_, answer) => answer(Arc::new(call)),
        })
    }
}

fn check_datacenter(call: &Call, name: &str) -> Result<()> {
    let is_here = name.is_empty() || name.eq_ignore_ascii_case(&call.consul.datacenter);
    if is_here { Ok(()) } else { Err(Kind::Refused.because("No path to datacenter")) }
}

/// The name in the path, which must not be empty.
fn required<'a>(call: &'a Call, what: &str) -> Result<&'a str> {
    Some(call.name()).filter(|name| !name.is_empty()).ok_or_else(|| invalid(format_args!("Missing {what}")))
}

fn service(call: &Call) -> Result<Topic> {
    Ok(Topic::Part(Subject::Service(names::of_service(required(call, "service name")?).into())))
}

fn node(call: &Call) -> Result<Topic> {
    match required(call, "node name")? {
        // It may be the id of any node.
        id if Uuid::parse(id).is_some() => Ok(Topic::Catalog),
        name => Ok(Topic::Part(Subject::Node(names::of_node(name).into()))),
    }
}

fn own_node(call: &Call) -> Result<Topic> {
    Ok(Topic::Part(Subject::Host(names::of_node(call.own_node()).into())))
}

fn all_nodes(_: &Call) -> Result<Topic> {
    Ok(Topic::Part(Subject::Nodes))
}

fn definitions(_: &Call) -> Result<Topic> {
    Ok(Topic::Part(Subject::Definitions))
}

fn status(call: &Call) -> Result<Topic> {
    Ok(registrations::status(required(call, "check state")?).map_or(Topic::Catalog, Topic::Status))
}

fn all_sessions(_: &Call) -> Result<Topic> {
    Ok(Topic::Sessions)
}
