//! `bramah proxy` in front of a service of a cell.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::support::{PATIENCE, ProcessCell, assert_fails, bramah, first_line, run, stdout, wait};

/// A server that answers every request with its name, on a thread that ends with the test's process.
pub(crate) fn server(name: &'static str) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
    let port = listener.local_addr().expect("it has an address").port();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            std::thread::spawn(move || {
                let mut head = [0; 2_048];
                while let Ok(count @ 1..) = stream.read(&mut head) {
                    let is_last = head[..count].ends_with(b"Connection: close\r\n\r\n");
                    let answer = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{name}", name.len());
                    if stream.write_all(answer.as_bytes()).is_err() || is_last {
                        return;
                    }
                }
            });
        }
    });
    port
}

/// The status and the body.
pub(crate) fn get(address: SocketAddr) -> (String, String) {
    let mut stream = TcpStream::connect(address).expect("the proxy listens");
    stream.set_read_timeout(Some(PATIENCE)).expect("it can be set");
    stream.write_all(b"GET / HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\r\n").expect("it reads");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer that ends");
    let (head, body) = answer.split_once("\r\n\r\n").expect("a head");
    (head.split(' ').nth(1).expect("a status").to_owned(), body.to_owned())
}

#[track_caller]
pub(crate) fn until<T: PartialEq + std::fmt::Debug>(expected: T, look: impl Fn() -> T) {
    let limit = Instant::now() + PATIENCE;
    let mut seen = look();
    while seen != expected {
        assert!(Instant::now() < limit, "{seen:?} and not {expected:?} after {PATIENCE:?}");
        std::thread::sleep(Duration::from_millis(20));
        seen = look();
    }
}

pub(crate) struct Proxy {
    pub(crate) child: Child,
    pub(crate) ready: Value,
}

impl Proxy {
    pub(crate) fn start(cell: &ProcessCell, more: &[&str]) -> Self {
        Self::start_at(&cell.layout.addresses(), more)
    }

    pub(crate) fn start_at(addresses: &str, more: &[&str]) -> Self {
        let first = ["--json", "--addresses", addresses, "proxy", "--listen", "127.0.0.1:0"];
        let mut command = bramah(&[&first[..], more].concat());
        let mut child = command.stdout(Stdio::piped()).spawn().expect("the binary starts");
        let line = first_line(child.stdout.take().expect("it is piped"));
        Self { child, ready: serde_json::from_str(&line).expect("an object") }
    }

    pub(crate) fn address(&self, what: &str) -> SocketAddr {
        self.ready[what].as_str().expect("an address").parse().expect("an address")
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn commands_work_through_a_proxy_for_the_cell_until_it_is_stopped() {
    let cell = ProcessCell::start(1);
    let mut proxy = Proxy::start(&cell, &["--cell"]);
    let address = proxy.address("listen").to_string();
    assert!(run(&["--addresses", &address, "counter", "incr", "/hits"]).status.success());
    assert_eq!(cell.json(&["counter", "incr", "/hits"])["value"], 2);
    let sessions = run(&[
        "--addresses",
        &address,
        "bench",
        "--workload",
        "sessions",
        "--clients",
        "5",
        "--seconds",
        "0.1",
    ]);
    assert!(stdout(&sessions).contains(r#""lost":0"#), "{sessions:?}");
    kill_process(Pid::from_child(&proxy.child), Signal::TERM).expect("it is ours");
    assert!(wait(&mut proxy.child, PATIENCE).success());
    assert_fails(&run(&["proxy", "--cell", "--to", "127.0.0.1:1"]), 2, &["--cell", "--to"]);
}

/// The code of the answer and how many records it has (RFC 1035 §4.1.1).
pub(crate) fn dns(server: SocketAddr, name: &str) -> (u8, u16) {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("loopback has ports");
    socket.set_read_timeout(Some(PATIENCE)).expect("it can be set");
    let mut query = vec![0x12, 0x34, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        query.push(label.len() as u8);
        query.extend(label.as_bytes());
    }
    query.extend([0, 0, 1, 0, 1]);
    socket.send_to(&query, server).expect("it is sent");
    let mut answer = [0; 1_232];
    let length = socket.recv(&mut answer).expect("an answer");
    assert!(length > 12 && answer[..2] == query[..2]);
    (answer[3] & 15, u16::from_be_bytes([answer[6], answer[7]]))
}

/// A resolver that knows every name, and no record of any.
pub(crate) fn resolver() -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("loopback has ports");
    let address = socket.local_addr().expect("it has an address");
    std::thread::spawn(move || {
        let mut message = [0; 1_232];
        while let Ok((length, from)) = socket.recv_from(&mut message) {
            message[2] |= 0x80;
            let _ = socket.send_to(&message[..length], from);
        }
    });
    address
}

/// Guarantees F-2, F-3: the proxy follows a service of the registry, answers DNS for all of them, and goes on with what it knew
/// when the cell is away.
#[test]
fn a_proxy_follows_a_service_and_outlives_the_cell() {
    let mut cell = ProcessCell::start(1);
    let other = resolver();
    let forward = ["--dns-forward", &other.to_string()];
    let proxy =
        Proxy::start(&cell, &[&["--service", "web", "--dns-listen", "127.0.0.1:0"][..], &forward].concat());
    let (http, names) = (proxy.address("listen"), proxy.address("dns"));
    let name = format!("web.service.{}.internal", cell.layout.cell);
    assert_eq!(get(http).0, "503", "there is nobody yet");
    assert_eq!(dns(names, &name), (3, 0));
    assert_eq!(dns(names, "other.example"), (0, 0), "others' names are asked elsewhere");
    let put = |id: &str, port: u16, more: &[&str]| {
        let port = port.to_string();
        let first = ["service", "register", "web", id, "--address", "127.0.0.1", "--port", &port];
        cell.json(&[&first[..], more].concat());
    };
    put("a", server("a"), &[]);
    until(("200".into(), "a".into()), || get(http));
    until((0, 1), || dns(names, &name));
    put("b", server("b"), &["--tag", "new"]);
    cell.json(&["service", "deregister", "web", "a"]);
    until(("200".into(), "b".into()), || get(http));
    put("c", server("c"), &[]);
    let tagged = Proxy::start(&cell, &["--service", "web", "--tag", "new", "--policy", "round-robin"]);
    for _ in 0..4 {
        assert_eq!(get(tagged.address("listen")).1, "b");
    }
    cell.replicas.drain(..).for_each(|replica| drop(replica.kill()));
    for _ in 0..4 {
        assert_eq!(get(tagged.address("listen")).1, "b", "as it was known last");
    }
    assert_eq!(dns(names, &name).0, 0);
}

/// Datagrams go to an instance, and its answers back.
#[test]
fn a_proxy_carries_datagrams() {
    let cell = ProcessCell::start(1);
    let to = resolver().to_string();
    let proxy = Proxy::start(&cell, &["--mode", "udp", "--udp-responses", "1", "--to", &to]);
    for name in ["one.example", "another.example"] {
        assert_eq!(dns(proxy.address("listen"), name), (0, 0));
    }
}

/// Guarantee F-2: told to end, it ends in order, and not by SIGHUP; what can't be is refused with the way out.
#[test]
fn a_proxy_ends_when_told_to() {
    let cell = ProcessCell::start(1);
    let mut proxy = Proxy::start(&cell, &["--to", &format!("127.0.0.1:{}", server("a"))]);
    assert_eq!(get(proxy.address("listen")), ("200".into(), "a".into()));
    let pid = Pid::from_child(&proxy.child);
    kill_process(pid, Signal::HUP).expect("it runs");
    assert_eq!(get(proxy.address("listen")), ("200".into(), "a".into()));
    kill_process(pid, Signal::TERM).expect("it runs");
    assert!(wait(&mut proxy.child, PATIENCE).success());
    // A name's parts have at most 63 letters: nobody is asked for it.
    let nowhere = format!("{}:1", "x".repeat(64));
    assert_fails(&run(&["proxy", "--to", &nowhere]), 1, &[nowhere.as_str()]);
    assert_fails(&run(&["proxy"]), 2, &["--service", "--to"]);
    assert_fails(&run(&["proxy", "--to", "a:1", "--service", "web"]), 2, &["cannot be used with"]);
    assert_fails(&run(&["proxy", "--to", "127.0.0.1:1", "--dns-listen", "127.0.0.1:1"]), 2, &["--service"]);
}

/// Guarantee F-10. The test keeps the socket, and passes it as systemd does.
#[test]
fn a_connection_between_two_proxies_waits_in_the_socket_of_their_parent() {
    let socket = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = socket.local_addr().unwrap().to_string();
    let instance = format!("127.0.0.1:{}", server("served"));
    let command = |listen: &str| {
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", r#"LISTEN_FDS=1 LISTEN_PID=$$ exec "$@" 3<&0 </dev/null"#, "sh"]);
        shell.arg(bramah(&[]).get_program()).args([
            "proxy",
            "--workers",
            "2",
            "--to",
            &instance,
            "--listen",
            listen,
        ]);
        shell.stdin(std::os::fd::OwnedFd::from(socket.try_clone().unwrap())).stdout(Stdio::null());
        shell
    };
    for _ in 0..2 {
        let mut early = TcpStream::connect(&address).unwrap();
        early.set_read_timeout(Some(PATIENCE)).unwrap();
        early.write_all(b"GET / HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\r\n").unwrap();
        let mut proxy = Proxy { child: command(&address).spawn().unwrap(), ready: Value::Null };
        assert!(std::io::read_to_string(early).unwrap().ends_with("served"));
        kill_process(Pid::from_child(&proxy.child), Signal::TERM).unwrap();
        wait(&mut proxy.child, PATIENCE);
    }
    assert_fails(&command("127.0.0.1:0").output().unwrap(), 1, &["was passed a socket for"]);
}
