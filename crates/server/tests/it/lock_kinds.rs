//! Each kind of lock through each kind of trouble (guarantees L-10, L-17). A new store does not compile until it has its rows.

use base64::prelude::{BASE64_STANDARD, Engine};
use bramah_server::internal::AGENT_HEADER;
use bramah_server::internal::stores::Store;
use bramah_server::{Server, ServerOptions, recovery};
use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::api::client::{Answer, Api};
use crate::outages::{three, without_elections};
use crate::raw::{alone_with_options, config_in, eventually};

/// A client with a session or a lease.
#[derive(Clone)]
struct Holder {
    store: Store,
    api: Api,
    id: String,
}

fn base64(text: &str) -> String {
    BASE64_STANDARD.encode(text)
}

async fn send(api: &Api, request: &str, body: Value) -> Answer {
    api.send(request, body.to_string().as_bytes()).await
}

impl Holder {
    async fn new(store: Store, api: &Api) -> Holder {
        let (api, request, terms) = match store {
            Store::Tree => return Holder { store, api: api.session().await, id: String::new() },
            Store::Etcd => (api.clone(), "POST /v3/lease/grant", json!({ "TTL": 600 })),
            Store::Consul => {
                let terms = json!({ "TTL": "600s", "Node": api.ask("GET /v1/status").await.ok()["cell"] });
                (api.with(&format!("{AGENT_HEADER}: tests")), "PUT /v1/session/create", terms)
            }
        };
        let id = eventually("it has a session", async || {
            Some(send(&api, request, terms.clone()).await.json()["ID"].as_str()?.to_owned())
        })
        .await;
        Holder { store, api, id }
    }

    /// One in each store, which holds `team/lock`.
    async fn all(api: &Api) -> Vec<Holder> {
        let mut all = Vec::new();
        for store in Store::ALL {
            let holder = Holder::new(store, api).await;
            holder.acquire("team/lock").await.ok();
            assert!(is_held(api, store).await, "{store:?}");
            all.push(holder);
        }
        all
    }

    fn at(&self, api: &Api) -> Holder {
        Holder { api: self.api.through(api), ..self.clone() }
    }

    async fn acquire(&self, name: &str) -> Answer {
        match self.store {
            Store::Tree => self.api.ask(&format!("POST /v1/locks/{name}")).await,
            Store::Etcd => {
                send(&self.api, "POST /v3/kv/put", json!({ "key": self.contender(name), "lease": self.id }))
                    .await
            }
            Store::Consul => self.api.ask(&format!("PUT /v1/kv/{name}?acquire={}", self.id)).await,
        }
    }

    fn contender(&self, name: &str) -> String {
        base64(&format!("{name}/{:x}", self.id.parse::<i64>().unwrap()))
    }

    async fn renews(&self) -> bool {
        match self.store {
            Store::Tree => self.api.ask("POST /v1/session/keep-alive").await.status == 200,
            Store::Etcd => {
                send(&self.api, "POST /v3/lease/keepalive", json!({ "ID": self.id })).await.json()["result"]["TTL"]
                    == "600"
            }
            Store::Consul => self.api.ask(&format!("PUT /v1/session/renew/{}", self.id)).await.status == 200,
        }
    }

    async fn release(&self) -> Answer {
        match self.store {
            Store::Tree => self.api.ask("DELETE /v1/locks/team/lock").await,
            Store::Etcd => {
                send(&self.api, "POST /v3/lock/unlock", json!({ "key": self.contender("team/lock") })).await
            }
            Store::Consul => {
                self.api.send(&format!("PUT /v1/kv/team/lock?release={}", self.id), b"released").await
            }
        }
    }

    async fn write(&self, api: &Api, name: usize, bytes: usize) -> Answer {
        let key = format!("team/{bytes}-{name}");
        let value = "x".repeat(bytes);
        match self.store {
            Store::Tree => api.send(&format!("PUT /v1/files/{key}"), value.as_bytes()).await,
            Store::Etcd => {
                send(api, "POST /v3/kv/put", json!({ "key": base64(&key), "value": base64(&value) })).await
            }
            Store::Consul => self.api.send(&format!("PUT /v1/kv/{key}"), value.as_bytes()).await,
        }
    }
}

async fn is_held(api: &Api, store: Store) -> bool {
    api.ask(&format!("GET /v1/stores/locks?store={}", store.name())).await.ok()["rows"][0]["session"]
        .is_string()
}

async fn renew_and_release_without_room(holders: &[Holder], api: &Api) {
    for holder @ Holder { store, .. } in holders {
        assert_ne!(holder.write(api, 0, 5_000).await.status, 200, "{store:?} has room");
        assert!(holder.renews().await, "{store:?}");
        holder.release().await.ok();
        assert!(!is_held(api, *store).await, "{store:?}");
    }
}

fn with_consul() -> ServerOptions {
    let mut options = ServerOptions::default();
    options.consul.listen = Some("127.0.0.1:0".into());
    options
}

#[tokio::test]
async fn at_a_quota_each_lock_is_renewed_and_released() {
    let replica = alone_with_options(with_consul()).await;
    let api = &Api::of(&replica).await;
    let holders = Holder::all(api).await;
    for store in ["etcd", "consul"] {
        let quota = json!({ "store": store, "prefix": "team/", "max_bytes": 0 });
        eventually("the cell has the version", async || {
            (send(api, "PUT /v1/stores/quotas", quota.clone()).await.status == 200).then_some(())
        })
        .await;
    }
    send(api, "PUT /v1/quotas/", json!({ "bytes": 1 })).await.ok();
    renew_and_release_without_room(&holders, api).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_a_full_cell_each_lock_is_renewed_and_released() {
    let folder = tempfile::tempdir().unwrap();
    let replicas = three(folder.path(), without_elections()).await;
    let api = &replicas[0].api().await;
    let holders = Holder::all(api).await;
    eventually("the cell has a capacity", async || {
        replicas.iter().for_each(|replica| _ = replica.cell.report_memory(8 << 20, 0));
        replicas[0].cell.read(|state| state.capacity()).filter(|bytes| *bytes < 8 << 20)
    })
    .await;
    for bytes in [200_000, 10_000, 500, 0] {
        let mut name = 0;
        while holders[0].write(api, name, bytes).await.status == 200 {
            name += 1;
        }
    }
    renew_and_release_without_room(&holders, api).await;
}

#[tokio::test]
async fn under_overload_each_lock_is_renewed() {
    let mut options = with_consul();
    options.principal_rates = vec![("anonymous".into(), 10)];
    let folder = tempfile::tempdir().unwrap();
    let mut config = config_in(folder.path());
    config.max_connections = 400;
    let server = Server::start_with(config, options).await.unwrap();
    let api = &Api::at(server.client_address()).await;
    let holders = Holder::all(api).await;
    for holder in &holders {
        eventually("writes are refused", async || {
            let round = async |name| tokio::join!(holder.write(api, name, 1), holder.renews());
            let answers = join_all((0..40).map(round)).await;
            assert!(answers.iter().all(|(_, has_renewed)| *has_renewed), "{:?}", holder.store);
            answers.iter().any(|(written, _)| written.status == 429).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_lock_outlasts_a_hung_disk_at_its_follower() {
    let folder = tempfile::tempdir().unwrap();
    let [hung, well, _third] = three(folder.path(), without_elections()).await;
    let holders = Holder::all(&hung.api().await).await;
    let other = &well.api().await;
    hung.hang_disk(true);
    eventually("the outage lasts", async || {
        other.ask("POST /v1/counters/writes").await;
        hung.cell.outage().borrow().filter(|outage| outage.is_stall() && outage.is_lasting)
    })
    .await;
    for holder in &holders {
        let renewing = match holder.store {
            // Its clients know all replicas, and move.
            Store::Tree => holder.at(other),
            Store::Etcd | Store::Consul => holder.clone(),
        };
        eventually(holder.store.name(), async || renewing.renews().await.then_some(())).await;
        assert!(is_held(other, holder.store).await);
    }
    let of_consul = &holders[2];
    of_consul.at(other).api.ask(&format!("PUT /v1/session/destroy/{}", of_consul.id)).await.ok();
    assert!(!of_consul.renews().await, "although this replica still has the session");
}

#[tokio::test]
async fn a_restore_ends_each_holder_and_says_why_its_locks_wait() {
    let old = alone_with_options(with_consul()).await;
    let api = Api::of(&old).await;
    let holders = Holder::all(&api).await;
    let backup = bramah_server::backup::Backup::read(&api.ask("GET /v1/backup").await.body[..]).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let config = config_in(folder.path());
    let (replica, member) = config.members[0].clone();
    recovery::restore(
        backup,
        recovery::Restored { cell: config.cell.clone(), replica, member },
        &config.data,
    )
    .await
    .unwrap();
    let restored = Server::start_with(config, with_consul()).await.unwrap();
    let api = &Api::at(restored.client_address()).await;
    for holder @ Holder { store, .. } in &holders {
        let refusal = format!("{:?}", Holder::new(*store, api).await.acquire("team/other").await);
        assert!(refusal.contains("s more, because this cell was restored"), "{store:?}: {refusal}");
        assert!(!holder.at(api).renews().await, "{store:?}");
    }
}
