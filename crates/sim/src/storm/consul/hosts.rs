//! The real agent on the machine of each application. After all faults, the catalog must have what the hosts have registered, and
//! nothing else (guarantee U-7).

use std::sync::Arc;
use std::time::Duration;

use bramah_agent::config::{Context, File};
use bramah_agent::{Agent, Config, Ledger, Local, Options, Ports};
use bramah_client::Route;
use futures_util::future::{BoxFuture, join_all};
use http::{Request, StatusCode};
use parking_lot::Mutex;
use rand::RngExt;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::client::{Client, Machine};
use crate::storm::application::OWNER;

const SERVICES: [&str; 4] = ["a", "b", "c", "d"];
/// The services in the files of some hosts. The cell refuses the token of the second, and then takes the agent's.
const FILED: [&str; 2] = ["filed", "misfiled"];
const FILED_PORT: u16 = 80;

struct Files {
    machine: Arc<Mutex<Machine>>,
    token: String,
    config: Config,
}

/// With tokens in its files, a host joins in several steps, between which a fault can strike.
fn config_of(number: u32, token: &str) -> Config {
    let service = |(id, token)| json!({ "name": "hosted", "id": id, "port": FILED_PORT, "token": token });
    let services = Vec::from_iter(filed_at(number).iter().zip([token, "one of Consul"]).map(service));
    let file = File {
        name: "services.json".into(),
        text: json!({ "services": services }).to_string(),
        has_settings: false,
    };
    Config::read(&[file], &Context::default()).expect("the file is valid")
}

fn filed_at(number: u32) -> &'static [&'static str] {
    if number.is_multiple_of(2) { &FILED } else { &[] }
}

impl Local for Files {
    fn config(self: Arc<Self>) -> BoxFuture<'static, Result<Config, String>> {
        Box::pin(async move { Ok(self.config.clone()) })
    }

    fn token(self: Arc<Self>) -> BoxFuture<'static, Result<Option<String>, String>> {
        Box::pin(async move { Ok(Some(self.token.clone())) })
    }

    fn save(self: Arc<Self>, ledger: Vec<u8>) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(async move {
            // The process may be killed meanwhile.
            sleep(Duration::from_millis(20)).await;
            self.machine.lock().disk = Some(ledger);
            Ok(())
        })
    }
}

impl Client {
    fn machine(&self, number: u32) -> Arc<Mutex<Machine>> {
        Arc::clone(self.ledger.lock().machines.entry(number).or_default())
    }

    /// Runs the agent of a host until `work` is done. One that the cell refuses is started again.
    async fn with_agent<W: Future<Output = ()>>(mut self, number: u32, work: impl Fn(Client, Agent) -> W) {
        loop {
            let token = self.application.key.token(OWNER);
            let files =
                Arc::new(Files { machine: self.machine(number), config: config_of(number, &token), token });
            let ledger =
                Ledger::open(files.machine.lock().disk.as_deref(), None).expect("the agent has written it");
            files.machine.lock().disk = Some(ledger.encode());
            let agent = Agent::new(Options {
                node: format!("host-{number}"),
                replicas: self.application.addresses.clone(),
                transport: Arc::clone(&self.application.transport),
                config: files.config.clone(),
                ledger: Some(ledger),
                local: files,
            });
            let working = work(self.fork(), agent.clone());
            let running = async {
                let attaching = async {
                    let client = self.application.connect(Route::default(), &mut self.random).await;
                    agent.attach(client, format!("10.9.0.{number}"));
                };
                tokio::join!(attaching, agent.run(Ports::default()))
            };
            tokio::select! {
                ((), result) = running => tracing::debug!(?result, "an agent has ended"),
                () = working => return,
            }
            if !self.goes_on().await {
                return;
            }
        }
    }

    pub(super) async fn host(self) {
        let number = self.application.number;
        self.with_agent(number, |client, agent| client.deploy(agent)).await;
    }

    /// Registers and removes services. Sometimes it removes one, or the whole node, behind the back of the agent.
    async fn deploy(mut self, agent: Agent) {
        let number = self.application.number;
        let machine = self.machine(number);
        while self.goes_on().await {
            sleep(Duration::from_millis(self.random.random_range(0..1_000))).await;
            let id = SERVICES[self.random.random_range(0..SERVICES.len())];
            if self.random.random_ratio(1, 6) {
                let service = if self.random.random() { id } else { "" };
                let removal = json!({ "Node": format!("host-{number}"), "ServiceID": service });
                self.call("PUT /v1/catalog/deregister", &removal.to_string()).await;
                continue;
            }
            let port = self.random.random_ratio(2, 3).then(|| self.random.random_range(1..u16::MAX));
            let (path, body) = match port {
                Some(port) => (
                    "register".to_owned(),
                    json!({ "Name": "hosted", "ID": id, "Port": port, "Check": { "TTL": "1h" } }),
                ),
                None => (format!("deregister/{id}"), Value::Null),
            };
            let request = Request::put(format!("/v1/agent/service/{path}"))
                .header("x-consul-token", self.application.key.token(OWNER));
            machine.lock().expected.entry(id).or_insert_with(|| vec![None]).push(port);
            let response = agent.answer(request.body(body.to_string().into()).expect("it is valid")).await;
            tracing::debug!(number, id, ?port, ?response, "an agent answered");
            if response.status() == StatusCode::OK {
                machine.lock().expected.insert(id, vec![port]);
            }
        }
    }

    /// Starts the agents of all hosts again, and returns when the catalog has what each has registered.
    pub(super) async fn wait_for_hosts(mut self) {
        let numbers = Vec::from_iter(self.ledger.lock().machines.keys().copied());
        let hosts = numbers
            .into_iter()
            .map(|number| self.fork().with_agent(number, move |client, _| client.wait_for_host(number)));
        join_all(Vec::from_iter(hosts)).await;
    }

    async fn wait_for_host(mut self, number: u32) {
        let expected = self.machine(number).lock().expected.clone();
        loop {
            sleep(Duration::from_millis(500)).await;
            let Some(answer) = self.call(&format!("GET /v1/catalog/node/host-{number}"), "").await else {
                continue;
            };
            let port = |id: &str| answer.body["Services"][id]["Port"].as_u64().map(|port| port as u16);
            let has_files = filed_at(number).iter().all(|id| port(id) == Some(FILED_PORT));
            if has_files && expected.iter().all(|(id, ports)| ports.contains(&port(id))) {
                return self.demand("Consul hosts", true, String::new);
            }
            tracing::debug!(number, ?expected, "the catalog differs from a host");
        }
    }
}
