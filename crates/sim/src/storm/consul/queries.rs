//! Clients that add and remove keys and instances, and wait for their own changes (guarantee U-3). Nobody else changes
//! what they wait for, so no later change can make up for one that woke nobody.

use std::collections::BTreeSet;
use std::time::Duration;

use bramah_checkers::check::consul::{Item, Read};
use rand::RngExt;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::client::Client;
use crate::engine::now_ns;

const WAIT: &str = "15s";
const POLL_PAUSE: Duration = Duration::from_millis(300);
/// A waiter has missed a change if its replica has meanwhile shown it to the same client so often. Unlike a time limit,
/// this holds under faults, because they delay both.
const MOST_POLLS: u32 = 25;
/// Short enough to ask a replica between its start and its first entries.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// What a query asks for.
#[derive(Clone, Copy)]
pub(super) enum Subject {
    Key,
    Prefix,
    Service,
}

pub(super) const SUBJECTS: [Subject; 3] = [Subject::Key, Subject::Prefix, Subject::Service];

/// The calls for one item.
pub(super) struct Calls {
    name: String,
    query: String,
    add: String,
    body: String,
    remove: String,
}

impl Client {
    pub(super) async fn change_and_wait(mut self, subject: Subject) {
        // This one stays, so that no list should ever be empty.
        let first = self.new_item(subject);
        while self.add(&first).await.is_none() && self.goes_on().await {}
        let mut writer = self.fork();
        while self.goes_on().await {
            let item = self.new_item(subject);
            if self.wait_for(&item.query, writer.add(&item)).await.is_some() && self.goes_on().await {
                self.wait_for(&item.query, writer.remove(&item)).await;
            }
        }
    }

    pub(super) fn new_item(&mut self, subject: Subject) -> Calls {
        let owner = self.application.number;
        let id = self.random.random::<u32>();
        let (name, query) = match subject {
            Subject::Key => (format!("key/{id}"), format!("kv/key/{id}?dc=dc1")),
            Subject::Prefix => (format!("list/{owner}/{id}"), format!("kv/list/{owner}/?recurse")),
            Subject::Service => (format!("web-{id}"), format!("health/service/web-{owner}?dc=dc1")),
        };
        let (add, remove) = match subject {
            Subject::Key | Subject::Prefix => (format!("PUT /v1/kv/{name}"), format!("DELETE /v1/kv/{name}")),
            Subject::Service => {
                ("PUT /v1/agent/service/register".into(), format!("PUT /v1/agent/service/deregister/{name}"))
            }
        };
        let body = json!({ "Name": format!("web-{owner}"), "ID": name, "Port": 80 }).to_string();
        Calls { name, query, add, body, remove }
    }

    pub(super) async fn add(&mut self, calls: &Calls) -> Option<()> {
        self.call(&calls.add, &calls.body).await?;
        let item = Item { query: calls.query.clone(), added: Some(now_ns()), ..Item::default() };
        self.ledger.lock().records.items.insert(calls.name.clone(), item);
        Some(())
    }

    async fn remove(&mut self, calls: &Calls) -> Option<()> {
        self.ledger.lock().records.items.get_mut(&calls.name)?.removing = Some(now_ns());
        self.call(&calls.remove, "").await?;
        self.ledger.lock().records.items.get_mut(&calls.name)?.removed = Some(now_ns());
        Some(())
    }

    /// Makes a change while a query begins to wait for it, or soon after. Returns `None` unless it was acknowledged.
    async fn wait_for(&mut self, query: &str, change: impl Future<Output = Option<()>>) -> Option<()> {
        let replica = self.any_replica();
        let Some(index) = self.read(&replica, query, "").await else { return change.await };
        let stale = if self.random.random_ratio(1, 3) { "&stale" } else { "" };
        let options = format!("&index={index}&wait={WAIT}{stale}");
        let [wait_after, change_after] =
            [20, 200].map(|ms| Duration::from_millis(self.random.random_range(0..ms)));
        let waiting = async {
            sleep(wait_after).await;
            let mut polls = 0;
            let answer = tokio::select! {
                biased;
                answer = self.read(&replica, query, &options) => answer,
                () = self.poll(&replica, query, index, &mut polls) => None,
            };
            if answer.is_some() {
                self.demand("Consul waiters", polls < MOST_POLLS, || {
                    format!(
                        "a waiter for {query}{options} slept on while {replica} showed a change {polls} times"
                    )
                });
            }
            Ok(())
        };
        let changing = async {
            sleep(change_after).await;
            change.await.ok_or(())
        };
        tokio::try_join!(waiting, changing).ok().map(drop)
    }

    /// Counts the answers whose items differ from those at this index, for as long as it is polled.
    async fn poll(&self, replica: &str, query: &str, index: u64, count: &mut u32) {
        let items_at = |index| {
            let reads = &self.ledger.lock().records.reads;
            reads
                .iter()
                .rfind(|read| read.index == index && read.query == query)
                .map(|read| read.items.clone())
        };
        loop {
            sleep(POLL_PAUSE).await;
            let newest = self.read(replica, query, "").await;
            *count += u32::from(newest.is_some_and(|newest| items_at(newest) != items_at(index)));
        }
    }

    /// Asks for all items that should exist, until each query is answered.
    pub(super) async fn read_items(mut self, options: &str) {
        let items = self.ledger.lock().records.items.clone().into_values();
        let queries: BTreeSet<_> = items.filter(|it| it.removing.is_none()).map(|it| it.query).collect();
        for query in queries {
            let replica = self.any_replica();
            while self.read(&replica, &query, options).await.is_none() {
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Records the answer to a query, and returns its index.
    async fn read(&self, replica: &str, query: &str, options: &str) -> Option<u64> {
        let current_at =
            if options.contains("stale") { self.ledger.lock().starts[replica] } else { now_ns() };
        let answer = self.call_at(replica, &format!("GET /v1/{query}{options}"), "").await?;
        let name = |item: &Value| item["Key"].as_str().or(item["Service"]["ID"].as_str()).map(str::to_owned);
        self.ledger.lock().records.reads.push(Read {
            query: query.to_owned(),
            replica: replica.to_owned(),
            current_at,
            returned: now_ns(),
            index: answer.index,
            items: answer.body.as_array().into_iter().flatten().filter_map(name).collect(),
        });
        Some(answer.index)
    }
}
