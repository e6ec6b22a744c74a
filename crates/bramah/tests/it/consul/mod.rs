//! Consul's API at real replicas and agents.

mod access;
mod agent;
mod catalog;
mod checks;
pub(crate) mod dns;
mod faults;
mod hosts;
mod indexes;
mod keys;
mod other_features;
mod settings;
mod tools;
mod undoing;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::thread::JoinHandle;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};

use crate::support::{PATIENCE, ProcessCell, Replica, bramah, look_until, ports};

pub(crate) struct ConsulCell {
    pub(crate) cell: ProcessCell,
    /// Of each replica.
    pub(crate) apis: Vec<Api>,
    flags: Vec<String>,
}

impl ConsulCell {
    pub(crate) fn start(replicas: usize, flags: &[&str]) -> Self {
        let (apis, flags) =
            ((0..replicas).map(|_| Api::free()).collect(), flags.iter().map(|it| it.to_string()).collect());
        let mut this = Self { cell: ProcessCell::start_some(replicas, 0), apis, flags };
        this.cell.replicas = (0..replicas).map(|place| this.spawn(place)).collect();
        this.apis.iter().for_each(Api::wait_until_ready);
        this
    }

    fn data(&self, place: usize) -> PathBuf {
        self.cell.folder.path().join(format!("replica-{}", place + 1))
    }

    fn spawn(&self, place: usize) -> Replica {
        let mut server = self.cell.layout.server(place + 1, &self.data(place));
        Replica::spawn(server.args(["--consul-listen", &self.apis[place].address]).args(&self.flags))
    }

    /// Runs `during` while no replica runs.
    fn outage<T>(&mut self, during: impl FnOnce(&Self) -> T) -> T {
        self.cell.replicas.drain(..).for_each(|replica| drop(replica.kill()));
        let result = during(self);
        self.cell.replicas = (0..self.apis.len()).map(|place| self.spawn(place)).collect();
        self.apis.iter().for_each(Api::wait_until_ready);
        result
    }

    /// Starts the agent of the node `host`, which serves `api`.
    pub(crate) fn agent(&self, api: &Api, flags: &[&str]) -> Replica {
        let addresses = self.cell.layout.addresses();
        let mut agent =
            bramah(&["agent", "--addresses", &addresses, "--node", "host", "--advertise", "127.0.0.9"]);
        let agent = Replica::spawn(agent.args(["--listen", &api.address]).args(flags));
        api.wait_until_ready();
        agent
    }

    /// Runs a command whose words are separated by blanks.
    fn run(&self, command: &str) -> std::process::Output {
        self.cell.run(&Vec::from_iter(command.split(' ')))
    }

    #[track_caller]
    fn json(&self, command: &str) -> Value {
        self.cell.json(&Vec::from_iter(command.split(' ')))
    }

    /// Bramah's own HTTP API.
    pub(crate) fn native(&self, place: usize) -> Api {
        Api::at(&self.cell.layout.replicas[place].0)
    }

    #[track_caller]
    pub(crate) fn wait_for_queries(&self, place: usize, count: usize) {
        let line = format!("\nbramah_consul_blocking_queries {count}\n");
        assert!(
            look_until(
                || self.native(place).send("GET", "/metrics", "").body.contains(&line),
                |found| *found
            ),
            "{line}"
        );
    }
}

#[derive(Clone)]
pub(crate) struct Api {
    pub(crate) address: String,
    headers: String,
}

#[derive(Debug, Default)]
pub(crate) struct Answer {
    /// 0 if there was no answer.
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) body: String,
}

impl Api {
    pub(crate) fn at(address: impl ToString) -> Api {
        Api { address: address.to_string(), headers: String::new() }
    }

    pub(crate) fn free() -> Api {
        Api::at(format!("127.0.0.1:{}", ports(1)[0]))
    }

    pub(crate) fn with(&self, header: &str) -> Api {
        Api { address: self.address.clone(), headers: format!("{}{header}\r\n", self.headers) }
    }

    fn begin(&self, method: &str, target: &str, body: &str) -> std::io::Result<TcpStream> {
        let mut stream = TcpStream::connect(&self.address)?;
        stream.set_read_timeout(Some(2 * PATIENCE))?;
        let request = format!(
            "{method} {target} HTTP/1.0\r\ncontent-length: {}\r\n{}\r\n{body}",
            body.len(),
            self.headers
        );
        stream.write_all(request.as_bytes()).map(|()| stream)
    }

    pub(crate) fn send(&self, method: &str, target: &str, body: &str) -> Answer {
        self.begin(method, target, body).map(Answer::read).unwrap_or_default()
    }

    pub(crate) fn get(&self, path: &str) -> Answer {
        self.send("GET", &format!("/v1/{path}"), "")
    }

    pub(crate) fn put(&self, path: &str, body: impl ToString) -> Answer {
        self.send("PUT", &format!("/v1/{path}"), &body.to_string())
    }

    /// A blocking query for the next change. The path has a `?`.
    pub(crate) fn watch(&self, path: &str) -> JoinHandle<Answer> {
        let (api, path) = (self.clone(), format!("{path}&index={}", self.get(path).index()));
        std::thread::spawn(move || api.get(&path))
    }

    /// Waits until a part of an answer, given as a JSON pointer, has a value.
    #[track_caller]
    pub(crate) fn until(&self, path: &str, pointer: &str, expected: impl Into<Value>) {
        let expected = Some(expected.into());
        let answer =
            look_until(|| self.get(path), |answer| answer.json().pointer(pointer) == expected.as_ref());
        assert_eq!(answer.json().pointer(pointer), expected.as_ref(), "{path}: {answer:?}");
    }

    fn wait_until_ready(&self) {
        self.until("agent/self", "/Config/Datacenter", "dc1");
    }

    /// A put through etcd's gateway on the client port.
    pub(crate) fn put_in_etcd(&self, key: &str, value: &str, lease: i64) -> Answer {
        let [key, value] = [key, value].map(|text| BASE64_STANDARD.encode(text));
        self.send("POST", "/v3/kv/put", &json!({ "key": key, "value": value, "lease": lease }).to_string())
    }

    /// Asks for one of etcd's locks with a new lease.
    pub(crate) fn contend_in_etcd(&self, lock: &str, lease: i64) {
        self.send("POST", "/v3/lease/grant", &json!({ "ID": lease, "TTL": 600 }).to_string()).ok();
        self.put_in_etcd(&format!("{lock}/{lease:x}"), "", lease).ok();
    }

    pub(crate) fn session(&self, terms: impl ToString) -> String {
        self.put("session/create", terms).ok()["ID"].as_str().unwrap().to_owned()
    }
}

impl Answer {
    fn read(mut stream: TcpStream) -> Answer {
        let mut text = String::new();
        let _ = stream.read_to_string(&mut text);
        let Some((head, body)) = text.split_once("\r\n\r\n") else { return Answer::default() };
        Answer { status: head[9..12].parse().unwrap(), head: head.to_owned(), body: body.to_owned() }
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }

    #[track_caller]
    pub(crate) fn ok(&self) -> Value {
        assert_eq!(self.status, 200, "{self:?}");
        self.json()
    }

    #[track_caller]
    pub(crate) fn fails(&self, status: u16, part: &str) {
        assert!(self.status == status && self.body.contains(part), "{self:?}");
    }

    /// Scripts look for the header in this spelling.
    #[track_caller]
    pub(crate) fn index(&self) -> u64 {
        let index = self.head.lines().find_map(|line| line.strip_prefix("X-Consul-Index: "));
        index.unwrap_or_else(|| panic!("no index: {self:?}")).parse().unwrap()
    }
}
