//! Clients that compete for keys, with `cas` and with locks (guarantees U-1 and U-2).

use bramah_checkers::check::consul::{Hold, Swap};
use rand::RngExt;
use serde_json::json;

use super::client::Client;
use crate::engine::now_ns;

/// The shortest that Consul allows. A session lives for twice as long.
const TTL_SECONDS: u64 = 10;
const LOCK_DELAY_SECONDS: u64 = 2;
/// A second of a leader whose clock runs as fast as the storm makes it.
const SHORTEST_SECOND_NS: u64 = 900_000_000;
const LIFE_NS: u64 = 2 * TTL_SECONDS * SHORTEST_SECOND_NS;
const LOCK_DELAY_NS: u64 = LOCK_DELAY_SECONDS * SHORTEST_SECOND_NS;

/// How a holder gives up its key.
#[derive(Clone, Copy)]
pub(super) enum Ending {
    Release,
    Destroy,
    Expire,
}

struct Session {
    id: String,
    /// Its earliest end.
    ends: u64,
}

impl Client {
    pub(super) async fn swap(mut self) {
        let mut other = self.fork();
        while self.goes_on().await {
            let invoked = now_ns();
            let Some(read) = self.call("GET /v1/kv/swapped", "").await else { continue };
            let replaces = read.body[0]["Flags"].as_u64().map(|place| place as usize);
            let index = read.body[0]["ModifyIndex"].as_u64().unwrap_or(0);
            let place = push(&mut self.ledger.lock().records.swaps, Swap { invoked, replaces, answer: None });
            let swapping = async {
                let answer = self.call(&format!("PUT /v1/kv/swapped?cas={index}&flags={place}"), "").await;
                self.ledger.lock().records.swaps[place].answer = answer.map(|it| (now_ns(), it.body == true));
            };
            tokio::join!(swapping, other.create_anew(place));
        }
    }

    /// The repetition of a `cas` or a put changes nothing, but that of this transaction gives the key another index.
    async fn create_anew(&mut self, flags: usize) -> Option<()> {
        let key = format!("anew/{}", self.application.number);
        let verbs =
            ["delete", "set"].map(|verb| json!({ "KV": { "Verb": verb, "Key": key, "Flags": flags } }));
        let written = self.call("PUT /v1/txn", &json!(verbs).to_string()).await?.body;
        self.goes_on().await;
        let read = self.call(&format!("GET /v1/kv/{key}"), "").await?.body;
        let written = &written["Results"][0]["KV"];
        let read = &read[0];
        // An earlier one, whose outcome was unknown, may have come late.
        (read["Flags"] == flags).then(|| {
            self.demand("Consul transactions", read["CreateIndex"] == written["CreateIndex"], || {
                format!("a transaction was done twice: it wrote {written}, but the key is {read}")
            })
        })
    }

    pub(super) async fn contend(mut self, key: &str, endings: &[Ending]) {
        while self.goes_on().await {
            let ending = endings[self.random.random_range(0..endings.len())];
            self.hold(key, ending).await;
        }
    }

    /// Each hold has a session of its own, so that a call which arrives late cannot end a later one.
    async fn hold(&mut self, key: &str, ending: Ending) -> Option<()> {
        let options =
            json!({ "TTL": format!("{TTL_SECONDS}s"), "LockDelay": format!("{LOCK_DELAY_SECONDS}s") });
        let ends = now_ns() + LIFE_NS;
        let created = self.call("PUT /v1/session/create", &options.to_string()).await?;
        let id = created.body["ID"].as_str()?;
        let mut session = Session { id: id.to_owned(), ends };
        while self.call(&format!("PUT /v1/kv/{key}?acquire={id}"), "").await.is_none_or(|it| it.body != true)
        {
            self.linger(&mut session).await?;
        }
        let from = now_ns();
        self.linger(&mut session).await;
        let until = match ending {
            Ending::Release => now_ns().min(session.ends + LOCK_DELAY_NS),
            Ending::Destroy => now_ns().min(session.ends) + LOCK_DELAY_NS,
            Ending::Expire => session.ends + LOCK_DELAY_NS,
        };
        self.ledger.lock().records.holds.push(Hold { key: key.to_owned(), session: session.id, from, until });
        match ending {
            Ending::Release => drop(self.call(&format!("PUT /v1/kv/{key}?release={id}"), "").await),
            Ending::Destroy => {}
            Ending::Expire => return None,
        }
        while self.call(&format!("PUT /v1/session/destroy/{id}"), "").await.is_none() && self.goes_on().await
        {
        }
        Some(())
    }

    /// Pauses, and sometimes renews the session. Returns `None` if the session or the storm is over.
    async fn linger(&mut self, session: &mut Session) -> Option<()> {
        self.goes_on().await.then_some(())?;
        let asked = now_ns();
        let Session { id, ends } = session;
        if self.random.random_ratio(1, 5)
            && let Some(answer) = self.call(&format!("PUT /v1/session/renew/{id}"), "").await
        {
            self.demand("Consul renewals", answer.is_found || now_ns() > *ends, || {
                format!("Consul's session {id} has ended before {ends} ns")
            });
            *ends = answer.is_found.then_some(asked + LIFE_NS)?;
        }
        Some(())
    }
}

/// Returns the place of the new swap.
fn push(swaps: &mut Vec<Swap>, swap: Swap) -> usize {
    swaps.push(swap);
    swaps.len() - 1
}
