//! Follows the instances of a service, in the registry of a cell (guarantee F-2) or by host names.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bramah_balance::Instance;
use bramah_client::discovery::{Follower, Instance as Described, Registered, Snapshot};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::upstream::directory::{Upstream, Upstreams};
use crate::upstream::doubts;

/// The time limit for looking up a host name.
const LOOK_UP_LIMIT: Duration = Duration::from_secs(2);
/// The time limit at the start, when nothing works without the address. It is the time that resolvers usually need to
/// ask two servers twice.
const FIRST_LOOK_UP_LIMIT: Duration = Duration::from_secs(20);
/// How often host names are looked up again, because their addresses may change.
const LOOK_UP_AGAIN: Duration = Duration::from_secs(30);
/// How often a name is looked up while its address refuses connections.
const LOOK_UP_DOUBTED: Duration = Duration::from_secs(1);
/// How many host names are looked up at the same time.
const CONCURRENT_LOOK_UPS: usize = 16;

/// The addresses of host names, which have a port. A name that could not be found has none.
pub(crate) type ResolvedNames = HashMap<String, Vec<SocketAddr>>;

/// The instances that a proxy forwards requests to.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Chosen {
    /// The name of their service.
    pub service: String,
    /// If set, only instances with this tag.
    pub tag: Option<String>,
}

/// A host name that could not be resolved.
#[derive(Debug, thiserror::Error)]
#[error("cannot find the address of {name}: {error}")]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct NameError {
    /// The name, with its port.
    pub name: String,
    /// The reason.
    pub error: io::Error,
}

/// Follows the registry or a list of host names, until it or all its receivers are dropped. While the cell is
/// unreachable, it keeps the last list.
#[derive(Debug)]
pub struct Followed(tokio::task::JoinHandle<()>);

impl Drop for Followed {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The task, and the lists that it sends.
type Started = (Followed, watch::Receiver<Arc<Upstreams>>);

impl Followed {
    /// Follows the registry. The first list has all instances with an IP address, and those whose host names
    /// resolve within 2 s. The others are added later.
    pub async fn start(follower: Follower, chosen: Chosen) -> (Followed, watch::Receiver<Arc<Upstreams>>) {
        Self::starting(follower, chosen).await
    }

    /// Boxed, so that only this crate compiles it.
    fn starting(follower: Follower, mut chosen: Chosen) -> BoxFuture<'static, Started> {
        Box::pin(async move {
            let mut names = ResolvedNames::new();
            let named = chosen.names(&follower.snapshot());
            if let Ok(found) = timeout(LOOK_UP_LIMIT, look_up(named)).await {
                record(found, &mut names);
            }
            let (lists, told) = watch::channel(Arc::new(chosen.list(&follower.snapshot(), &names)));
            let snapshots = follower.subscribe();
            let following = async move {
                follow(snapshots, chosen, names, look_up, lists).await;
                // Once it is dropped, it sends no more snapshots.
                drop(follower);
            };
            (Followed(tokio::spawn(following)), told)
        })
    }

    /// Follows the instances at these addresses, which have the form `HOST:PORT`. Host names are looked up again
    /// regularly.
    ///
    /// # Errors
    ///
    /// If a host name cannot be resolved now.
    pub async fn places(places: &[String]) -> Result<(Followed, watch::Receiver<Arc<Upstreams>>), NameError> {
        Self::resolving(places).await
    }

    /// Boxed, so that only this crate compiles it.
    fn resolving(places: &[String]) -> BoxFuture<'_, Result<Started, NameError>> {
        Box::pin(async move {
            let mut names = ResolvedNames::new();
            let mut instances = BTreeMap::new();
            for place in places {
                let none = || io::Error::new(io::ErrorKind::NotFound, "it has none");
                let found = timeout(FIRST_LOOK_UP_LIMIT, tokio::net::lookup_host(place)).await;
                let found: io::Result<Vec<_>> =
                    found.map_err(io::Error::from).flatten().map(Iterator::collect);
                let found = found.and_then(|found| if found.is_empty() { Err(none()) } else { Ok(found) });
                let found = found.map_err(|error| NameError { name: place.clone(), error })?;
                // The look-up succeeded, so there is a port.
                let (host, port) = place.rsplit_once(':').unwrap_or((place, ""));
                let host = host.trim_start_matches('[').trim_end_matches(']');
                let described = Described::new(host, port.parse().unwrap_or_default());
                record(vec![(described.authority(), found)], &mut names);
                let id: Arc<str> = place.as_str().into();
                instances.insert(Arc::clone(&id), Arc::new(Registered::new("", id, described)));
            }
            let mut snapshot = Snapshot::default();
            snapshot.services.insert("".into(), Arc::new(instances));
            let mut chosen = Chosen { service: String::new(), tag: None };
            let (lists, told) = watch::channel(Arc::new(chosen.list(&snapshot, &names)));
            let following = async move {
                let (_unchanging, snapshots) = watch::channel(Arc::new(snapshot));
                follow(snapshots, chosen, names, look_up, lists).await;
            };
            Ok((Followed(tokio::spawn(following)), told))
        })
    }
}

/// Host names with the addresses that were found for them.
pub(crate) type LookUps = Vec<(String, Vec<SocketAddr>)>;

/// Turns descriptions of instances into lists of addresses.
pub(crate) trait Lister {
    type Input;
    type Output: PartialEq;

    /// The host names that must be resolved.
    fn names(&self, input: &Self::Input) -> Vec<String>;

    fn list(&mut self, input: &Self::Input, names: &ResolvedNames) -> Self::Output;
}

/// Sends a new list whenever the snapshot or an address changes.
pub(crate) async fn follow<L: Lister, F: Future<Output = LookUps>>(
    mut snapshots: watch::Receiver<Arc<L::Input>>,
    mut chosen: L,
    mut names: ResolvedNames,
    look_up: impl Fn(Vec<String>) -> F,
    lists: watch::Sender<Arc<L::Output>>,
) {
    let mut again = interval(LOOK_UP_AGAIN);
    again.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut soon = interval(LOOK_UP_DOUBTED);
    soon.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut doubts = doubts::subscribe();
    let mut doubted = BTreeSet::new();
    let mut looking = None;
    let mut due = BTreeSet::new();
    loop {
        tokio::select! {
            changed = snapshots.changed() => {
                if changed.is_err() {
                    // The client was closed. The last list stays.
                    return;
                }
                // After a change, names that could not be found are looked up again.
                names.retain(|_, found| !found.is_empty());
            },
            // The first tick comes at once.
            _ = again.tick() => due.extend(names.keys().cloned()),
            doubt = doubts.recv() => {
                doubted.extend(doubt.ok().filter(|name| names.contains_key(&**name)));
                continue;
            }
            _ = soon.tick(), if !doubted.is_empty() => due.extend(std::mem::take(&mut doubted).iter().map(ToString::to_string)),
            // The loop sends changes while names are looked up.
            found = async { looking.as_mut().expect("names are looked up").await }, if looking.is_some() => {
                looking = None;
                record(found, &mut names);
            }
            () = lists.closed() => return,
        }
        let snapshot = Arc::clone(&snapshots.borrow());
        publish(&lists, chosen.list(&snapshot, &names));
        // Names that come during a look-up are looked up after it.
        if looking.is_none() {
            let wanted = BTreeSet::from_iter(chosen.names(&snapshot));
            names.retain(|name, _| wanted.contains(name));
            let due = std::mem::take(&mut due);
            let open = wanted
                .into_iter()
                .filter(|name| due.contains(name) || !names.contains_key(name))
                .collect::<Vec<_>>();
            looking = (!open.is_empty()).then(|| Box::pin(look_up(open)));
        }
    }
}

/// Sends this list if it differs from the last one.
fn publish<T: PartialEq>(lists: &watch::Sender<Arc<T>>, list: T) {
    lists.send_if_modified(|last| {
        let changed = **last != list;
        if changed {
            *last = Arc::new(list);
        }
        changed
    });
}

pub(crate) async fn look_up(open: Vec<String>) -> LookUps {
    let found = futures_util::stream::iter(open).map(|name| async move {
        let found = timeout(LOOK_UP_LIMIT, tokio::net::lookup_host(name.clone())).await;
        let addresses = found.ok().and_then(Result::ok).map_or_else(Vec::new, Iterator::collect);
        (name, addresses)
    });
    found.buffer_unordered(CONCURRENT_LOOK_UPS).collect().await
}

/// Records what was found. A name for which nothing was found keeps its addresses.
fn record(found: LookUps, names: &mut ResolvedNames) {
    for (name, mut addresses) in found {
        if addresses.is_empty() {
            tracing::warn!(%name, "cannot resolve the instance's host name now; trying again");
        }
        // DNS servers change the order each time.
        addresses.sort_unstable();
        addresses.dedup();
        let known = names.entry(name).or_default();
        if !addresses.is_empty() {
            *known = addresses;
        }
    }
}

impl Chosen {
    fn instances<'a>(&'a self, snapshot: &'a Snapshot) -> impl Iterator<Item = &'a Arc<Registered>> {
        let is_chosen = |one: &&Arc<Registered>| {
            let has_tag = self.tag.as_ref().is_none_or(|tag| one.instance.tags.contains(tag));
            // An instance with weight 0 is being drained.
            has_tag && one.instance.weight > 0
        };
        snapshot.instances(&self.service).filter(is_chosen)
    }
}

impl Lister for Chosen {
    type Input = Snapshot;
    type Output = Upstreams;

    fn names(&self, snapshot: &Snapshot) -> Vec<String> {
        self.instances(snapshot).filter_map(|one| name_of(&one.instance)).collect()
    }

    fn list(&mut self, snapshot: &Snapshot, names: &ResolvedNames) -> Upstreams {
        Upstreams {
            instances: self
                .instances(snapshot)
                .flat_map(|one| upstreams_of(&one.id, &one.instance, names))
                .collect(),
        }
    }
}

/// The host name and port of an instance, unless it has an IP address.
pub(crate) fn name_of(described: &Described) -> Option<String> {
    described.address.parse::<IpAddr>().is_err().then(|| described.authority())
}

/// An instance with a host name keeps that as its address for the balancer, and TLS verifies it.
pub(crate) fn upstreams_of(
    id: &Arc<str>,
    described: &Described,
    names: &ResolvedNames,
) -> impl Iterator<Item = Upstream> + use<> {
    let addresses = match described.address.parse::<IpAddr>() {
        Ok(address) => vec![SocketAddr::new(address, described.port)],
        Err(_) => names.get(&described.authority()).cloned().unwrap_or_default(),
    };
    let instance = Instance {
        weight: described.weight,
        zone: described.zone.as_deref().unwrap_or_default().into(),
        healthy: described.health.serves(),
        address: name_of(described).unwrap_or_default().into(),
        id: Arc::clone(id),
    };
    one_per_address(instance, addresses)
}

/// Turns each address of a host name into an instance of its own, because some may answer when others do not.
fn one_per_address(instance: Instance, addresses: Vec<SocketAddr>) -> impl Iterator<Item = Upstream> {
    let several = addresses.len() > 1;
    addresses.into_iter().map(move |address| {
        let id = if several { format!("{}/{address}", instance.id).into() } else { Arc::clone(&instance.id) };
        Upstream { instance: Instance { id, ..instance.clone() }, address }
    })
}

#[cfg(test)]
mod tests {
    use bramah_client::discovery::Health;
    use parking_lot::Mutex;
    use tokio::sync::Semaphore;

    use super::*;

    fn web(tag: Option<&str>) -> Chosen {
        Chosen { service: "web".into(), tag: tag.map(Into::into) }
    }

    fn snapshot(
        service: &str,
        instances: impl IntoIterator<Item = (&'static str, Described)>,
    ) -> Arc<Snapshot> {
        let of = |(id, instance): (&'static str, Described)| {
            (Arc::from(id), Arc::new(Registered::new(service, id, instance)))
        };
        let instances: BTreeMap<Arc<str>, Arc<Registered>> = instances.into_iter().map(of).collect();
        let mut snapshot = Snapshot::default();
        snapshot.services.insert(service.into(), Arc::new(instances));
        Arc::new(snapshot)
    }

    fn address(number: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, number], 80))
    }

    fn host(name: &str) -> Described {
        Described::new(name, 80)
    }

    fn ids(list: &Upstreams) -> Vec<&str> {
        list.instances.iter().map(|one| &*one.instance.id).collect()
    }

    /// Guarantee F-2: the list has the instances as the registry describes them, without those of weight 0, which are
    /// being drained.
    #[test]
    fn f_2_the_list_says_what_the_registry_says() {
        let all = snapshot(
            "web",
            [
                ("critical", Described { health: Health::Critical, ..host("10.0.0.1") }),
                ("drained", Described { weight: 0, ..host("10.0.0.2") }),
                ("heavy", Described { weight: 7, zone: Some("north".into()), ..host("10.0.0.3") }),
                ("named", Described { tags: vec!["new".into()], ..host("a.example") }),
                ("unfound", host("b.example")),
                ("two", host("d.example")),
                ("unknown", host("c.example")),
                ("warning", Described { health: Health::Warning, ..host("10.0.0.4") }),
            ],
        );
        let names = ResolvedNames::from([
            ("a.example:80".into(), vec![address(9)]),
            ("b.example:80".into(), vec![]),
            ("d.example:80".into(), vec![address(7), address(8)]),
        ]);
        let said = |id: &str, number| Upstream { instance: Instance::new(id), address: address(number) };
        let mut heavy = said("heavy", 3);
        heavy.instance = heavy.instance.with_weight(7).in_zone("north");
        let mut critical = said("critical", 1);
        critical.instance = critical.instance.unhealthy();
        let named = |id: &str, name: &str, number| Upstream {
            instance: Instance::new(id).at(name),
            address: address(number),
        };
        let expected = vec![
            critical,
            heavy,
            named("named", "a.example:80", 9),
            named("two/10.0.0.7:80", "d.example:80", 7),
            named("two/10.0.0.8:80", "d.example:80", 8),
            said("warning", 4),
        ];
        assert_eq!(web(None).list(&all, &names), Upstreams { instances: expected });
        assert_eq!(ids(&web(Some("new")).list(&all, &names)), ["named"]);
        let mut other = Chosen { service: "other".into(), tag: None };
        assert_eq!(other.list(&all, &names), Upstreams::default());
        assert_eq!(web(None).names(&all), ["a.example:80", "d.example:80", "b.example:80", "c.example:80"]);
    }

    /// The addresses come in any order, and are kept while the name can't be looked up.
    #[test]
    fn a_name_is_all_its_addresses() {
        let mut names = ResolvedNames::new();
        let mut found = |addresses| {
            record(vec![("a.example:80".into(), addresses)], &mut names);
            names["a.example:80"].clone()
        };
        assert_eq!(found(vec![address(2), address(1), address(2)]), [address(1), address(2)]);
        assert_eq!(found(vec![]), [address(1), address(2)]);
        assert_eq!(found(vec![address(3)]), [address(3)]);
    }

    #[tokio::test]
    async fn places_are_instances() {
        let places = ["127.0.0.1:81".to_owned(), "[::1]:82".to_owned()];
        let (_followed, told) = Followed::places(&places).await.unwrap();
        let list = told.borrow().clone();
        assert_eq!(ids(&list), ["127.0.0.1:81", "[::1]:82"]);
        assert_eq!(list.instances[1].address, "[::1]:82".parse().unwrap());
        // The parts of a name have at most 63 letters, so no server is asked for this one.
        let nowhere = format!("{}:80", "x".repeat(64));
        let error = Followed::places(std::slice::from_ref(&nowhere)).await.unwrap_err();
        assert!(error.to_string().contains(&nowhere), "{error}");
    }

    /// Guarantee F-2: an instance that comes during a look-up is looked up right after it. A name that is not found is
    /// not looked up again and again.
    #[tokio::test]
    async fn f_2_names_that_come_during_a_look_up_follow_it() {
        let (snapshots, told) = watch::channel(snapshot("web", [("a", host("a.example"))]));
        let (lists, mut list) = watch::channel(Arc::default());
        let (asked, answers) = (Arc::new(Mutex::new(Vec::new())), Arc::new(Semaphore::new(0)));
        let (asking, may_answer) = (Arc::clone(&asked), Arc::clone(&answers));
        let look_up = move |open: Vec<String>| {
            asking.lock().push(open.clone());
            let may_answer = Arc::clone(&may_answer);
            async move {
                may_answer.acquire().await.expect("it stays").forget();
                let found = |name: String| match name.starts_with("none") {
                    true => (name, vec![]),
                    false => (name, vec![address(1)]),
                };
                open.into_iter().map(found).collect()
            }
        };
        let following = tokio::spawn(follow(told, web(None), ResolvedNames::new(), look_up, lists));
        let mut until = async |expected: &[&str]| {
            // Sooner than all names are looked up again.
            let told = timeout(LOOK_UP_AGAIN / 2, list.wait_for(|list| ids(list) == expected)).await;
            assert!(told.is_ok(), "{expected:?}");
        };
        while asked.lock().is_empty() {
            tokio::task::yield_now().await;
        }
        let names = [("a", host("a.example")), ("b", host("b.example")), ("c", host("none.example"))];
        snapshots.send_replace(snapshot("web", names.into_iter().chain([("d", host("10.0.0.1"))])));
        until(&["d"]).await;
        answers.add_permits(1_000);
        until(&["a", "b", "d"]).await;
        tokio::time::sleep(Duration::from_millis(50)).await;
        let expected = [vec!["a.example:80"], vec!["b.example:80", "none.example:80"]];
        assert_eq!(*asked.lock(), expected);
        following.abort();
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_connection_starts_a_look_up() {
        let (_snapshots, told) = watch::channel(snapshot("web", [("a", host("moving.example"))]));
        let ((lists, mut list), place) = (watch::channel(Arc::default()), Arc::new(Mutex::new(1)));
        let now = Arc::clone(&place);
        let look_up =
            move |open: Vec<String>| std::future::ready(vec![(open[0].clone(), vec![address(*now.lock())])]);
        tokio::spawn(follow(told, web(None), ResolvedNames::new(), look_up, lists));
        list.wait_for(|list| ids(list) == ["a"]).await.unwrap();
        tokio::time::sleep(LOOK_UP_DOUBTED).await;
        *place.lock() = 2;
        doubts::raise(&"moving.example:80".into());
        let moved = list.wait_for(|list| list.instances[0].address == address(2));
        assert!(timeout(LOOK_UP_DOUBTED * 2, moved).await.is_ok());
    }
}
