//! The proxy as the front door of a site: several ports, the keys of routes, and certificates in the cell.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};
use std::process::Command;

use rustix::process::Signal;

use crate::proxy::{Proxy, until};
use crate::real::tool::left_out;
use crate::routes::{apply, assert_has, figures, get, server};
use crate::support::{ProcessCell, assert_fails, ports, run, stderr, stdout};

/// A server whose function turns the head of a request into the status line, headers and body of its response.
fn scripted(answer: fn(&str) -> (&'static str, String)) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines =
                BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
            let (head, body) = answer(&lines.collect::<Vec<_>>().join("\n"));
            let _ = write!(
                stream,
                "HTTP/1.1 {head}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
        }
    });
    address
}

fn to(name: &'static str) -> String {
    format!("to = [{{ address = '127.0.0.1:{}' }}]", server(name))
}

fn start(table: &str, flags: &[&str]) -> (ProcessCell, Proxy) {
    let cell = ProcessCell::start(1);
    let applied = apply(&cell, table);
    assert!(applied.status.success(), "{}", stderr(&applied));
    let proxy = Proxy::start(&cell, &[&["--routes", "edge"], flags].concat());
    (cell, proxy)
}

fn header<'a>(answer: &'a str, name: &str) -> &'a str {
    answer
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
        .unwrap_or_else(|| panic!("no {name} in {answer}"))
}

fn listener(proxy: &Proxy, index: usize) -> SocketAddr {
    proxy.ready["listeners"][index]["address"].as_str().unwrap().parse().unwrap()
}

/// The head and the body, or the error; `None` without curl.
fn curl(arguments: &[&str]) -> Option<String> {
    let output = Command::new("curl")
        .args(["-q", "-isS", "--noproxy", "*", "--max-time", "60"])
        .args(arguments)
        .output()
        .ok()?;
    Some(stdout(&output) + &stderr(&output))
}

/// Writes `ca.pem`, and a certificate with its key. Returns the paths of both.
fn certificate(cell: &ProcessCell, host: &str) -> [String; 2] {
    let folder = cell.folder.path().to_str().unwrap();
    run(&["cert", "authority", "--folder", folder]);
    assert!(run(&["cert", "member", "--cell", "web", host, "--folder", folder]).status.success());
    [format!("{folder}/ca.pem"), format!("{folder}/{host}.pem")]
}

#[test]
fn headers_name_the_client_and_the_request_and_the_proxy_has_pages_of_its_own() {
    let table = format!(
        "trusted_proxies = ['127.0.0.0/8', '10.0.0.0/8']
        request_headers = {{ x-id = '{{request_id}}', x-from = '{{client}} {{scheme}}://{{host}}' }}
        response_headers = {{ x-id = '{{request_id}}', x-frame-options = 'DENY' }}
        error_pages = {{ 404 = '<p>Nothing</p>', 503 = '<p>Back soon</p>' }}
        [[route]]\nhost = ['a.example', 'b.example']\n{}\nresponse_headers = {{ x-frame-options = '' }}
        [[route]]\nhost = 'a.example'\nexact_path = '/robots.txt'\nrespond = {{ body = 'Disallow: /' }}
        [[route]]\nhost = 'down.example'\nto = [{{ service = 'none' }}]
        [[route]]\nhost = 'a.example'\npath = '/prom'\nstrip_prefix = true\nto = [{{ address = '{}' }}]",
        to("a"),
        scripted(|_| ("302 Found\r\nLocation: /graph", String::new())),
    );
    let (_cell, proxy) = start(&table, &[]);
    let ask = |host, path| get(proxy.address("listen"), host, path);
    let answer =
        ask("b.example:80\r\nX-Forwarded-For: 6.6.6.6, 192.0.2.7, 10.0.0.1\r\nX-Real-IP: 6.6.6.6", "/");
    assert_has(
        &answer,
        &["x-from: 192.0.2.7 http://b.example\n", "x-real-ip: 192.0.2.7", "10.0.0.1, 127.0.0.1"],
    );
    let id = header(&answer, "x-id");
    assert!(
        answer.matches(id).count() == 2
            && id != header(&ask("a.example", "/"), "x-id")
            && !answer.contains("DENY"),
        "{answer}"
    );
    assert_has(&ask("a.example", "/robots.txt"), &[" 200 ", "text/plain", "DENY", "\r\n\r\nDisallow: /"]);
    assert_has(&ask("a.example", "/robots.txt/x"), &["a: GET /robots.txt/x "]);
    assert_has(&ask("c.example", "/"), &[" 404 ", "text/html", "<p>Nothing</p>"]);
    assert_has(&ask("down.example", "/"), &[" 503 ", "retry-after: 1", "<p>Back soon</p>"]);
    assert_eq!(header(&ask("a.example", "/prom"), "location"), "/prom/graph");
    let url = format!("http://{}/robots.txt", proxy.address("listen"));
    let Some(head) = curl(&["--head", "--http2-prior-knowledge", "-H", "Host: a.example", &url]) else {
        return left_out("curl is not installed");
    };
    assert!(header(&head, "content-length") == "11" && !head.contains("curl:"), "{head}");
}

#[test]
fn a_route_admits_by_address_rate_password_and_the_word_of_a_service() {
    let approver = scripted(|head| {
        match head.contains("cookie: session=1") && head.contains("x-forwarded-uri: /sso/a?b") {
            true => ("200 OK\r\nRemote-User: alice\r\nSet-Cookie: session=2", String::new()),
            false => ("302 Found\r\nLocation: https://sso.example/", String::new()),
        }
    });
    let routes = [
        "path = '/inner'\nallow = ['10.0.0.0/8']".to_owned(),
        "path = '/banned'\nallow = ['127.0.0.0/8']\ndeny = '127.0.0.1'".to_owned(),
        "path = '/slow'\nrate_limit = '2/h'".to_owned(),
        "path = '/basic'\nbasic_auth = ['alice:$2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW']".to_owned(),
        format!("path = '/sso'\nstrip_prefix = true\nforward_auth = {{ to = {{ address = '{approver}' }}, path = '/v', copy_headers = ['Remote-User', 'Remote-Groups'] }}"),
        format!("path = '/closed'\nforward_auth = {{ to = {{ address = '127.0.0.1:{}' }}, path = '/v' }}", ports(1)[0]),
    ];
    let (_cell, proxy) = start(&routes.map(|keys| format!("[[route]]\n{}\n{keys}\n", to("a"))).concat(), &[]);
    let ask = |headers: &str, path| get(proxy.address("listen"), &format!("h\r\n{headers}"), path);
    let status = |headers, path| ask(headers, path)[9..12].to_owned();
    assert_eq!(["/inner", "/banned"].map(|path| status("X-Forwarded-For: 10.0.0.1", path)), ["403", "403"]);
    assert_eq!([0; 3].map(|_| status("A: b", "/slow")), ["200", "200", "429"]);
    assert_has(&ask("A: b", "/basic"), &[" 401 ", "www-authenticate: Basic"]);
    // alice:secret twice, alice:wrong, and bob:secret.
    for (encoded, expected) in [
        ("YWxpY2U6c2VjcmV0", "x-forwarded-user: alice"),
        ("YWxpY2U6c2VjcmV0", " 200 "),
        ("YWxpY2U6d3Jvbmc=", " 401 "),
        ("Ym9iOnNlY3JldA==", " 401 "),
    ] {
        assert_has(&ask(&format!("Authorization: Basic {encoded}"), "/basic"), &[expected]);
    }
    assert_has(&ask("Remote-User: alice", "/sso/a?b"), &[" 302 ", "location: https://sso.example/"]);
    let approved = ask(
        "Cookie: session=1\r\nRemote-User: forged\r\nRemote_Groups: forged\r\nConnection: remote-user",
        "/sso/a?b",
    );
    assert!(
        approved.contains("GET /a?b ")
            && approved.contains("remote-user: alice")
            && !approved.contains("forged"),
        "{approved}"
    );
    assert_eq!(header(&approved, "set-cookie"), "session=2");
    assert_eq!(status("A: b", "/closed"), "503");
}

#[test]
fn users_stay_at_their_instances_across_routes_services_and_the_failure_of_a_third() {
    let targets = |names: [&'static str; 2]| {
        names.map(|name| format!("{{ address = '127.0.0.1:{}' }}", server(name))).join(", ")
    };
    let (app, chat) = (targets(["a", "b"]), targets(["c", "d"]));
    let table = format!(
        "[[route]]\nto = [{app}]\n[[route]]\npath = '/api'\nto = [{app}]\n[[route]]\npath = '/chat'\nto = [{chat}]
        [[route]]\npath = '/keyed'\npolicy = 'ring'\nhash_by = 'header:user'\nto = [{{ service = 'third' }}, {app}]"
    );
    let (cell, proxy) = start(&table, &["--affinity-cookie", "lb"]);
    let ask = |headers: &str, path| get(proxy.address("listen"), &format!("h\r\n{headers}"), path);
    let instance = |answer: &str| answer.split_once("\r\n\r\n").unwrap().1[..1].to_owned();
    let cookie =
        |answer: &str| format!("Cookie: {}", header(answer, "set-cookie").split_once("; Path=/;").unwrap().0);
    let first = ask("A: b", "/api");
    let second = ask(&cookie(&first), "/chat");
    let later =
        ["/", "/api", "/chat"].repeat(4).into_iter().map(|path| instance(&ask(&cookie(&second), path)));
    assert_eq!(BTreeSet::from_iter(later), [instance(&first), instance(&second)].into());

    let places = || Vec::from_iter((0..40).map(|user| instance(&ask(&format!("User: {user}"), "/keyed"))));
    let without_third = places();
    cell.json(&["service", "register", "third", "t", "--address", "127.0.0.1", "--port", &server("t")]);
    until(true, || places().contains(&"t".to_owned()));
    assert!(places().iter().zip(&without_third).all(|(with, without)| with == "t" || with == without));
}

#[test]
fn one_proxy_serves_http_https_and_tcp_and_compresses() {
    if curl(&["--version"]).is_none() {
        return left_out("curl is not installed");
    }
    let cell = ProcessCell::start(1);
    let [ca, own] = certificate(&cell, "shop.example");
    let tls = ["--tls-cert", &own, "--tls-key", &own];
    let inner =
        Proxy::start(&cell, &[&tls[..], &["--to", &format!("127.0.0.1:{}", server("secure"))]].concat());
    let secure = |name| {
        format!(
            "to = [{{ address = '{}', tls = true, tls_name = '{name}', tls_ca = '''{}''' }}]",
            inner.address("listen"),
            std::fs::read_to_string(&ca).unwrap()
        )
    };
    let table = format!(
        "compress = true\n[[route]]\n{}\n[[route]]\npath = '/plain'\nallow_http = true\n{}
        [[route]]\npath = '/wrong'\nallow_http = true\n{}\n[[route]]\npath = '/long'\nto = [{{ address = '{}' }}]
        [[tcp]]\nname = 'db'\n{}",
        to("web"),
        secure("shop.example"),
        secure("other.example"),
        scripted(|_| ("200 OK\r\nContent-Type: text/html\r\nETag: \"1\"", "<p>Hello</p>".repeat(20_000))),
        to("db"),
    );
    assert_has(&stderr(&apply(&cell, &table)), &["upgrade those first"]);
    let proxy = Proxy::start(
        &cell,
        &[&tls[..], &["--routes", "edge", "--listen-tls", "127.0.0.1:0", "--listen-tcp", "db=127.0.0.1:0"]]
            .concat(),
    );
    let [plain, https, tcp] = [0, 1, 2].map(|index| listener(&proxy, index));
    assert_has(&get(plain, "shop.example", "/a?b"), &[" 308 ", "location: https://shop.example/a?b\r"]);
    assert_has(
        &get(plain, "shop.example:8080", "/"),
        &[&format!("https://shop.example:{}/\r", https.port())],
    );
    assert_has(&get(plain, "h", "/plain"), &["secure: GET /plain ", "x-forwarded-proto: https"]);
    assert_has(&get(plain, "h", "/wrong"), &[" 503 "]);
    assert_has(&get(tcp, "h", "/"), &["db: GET / HTTP/1.1\nHost: h"]);
    let fetch = |more: &[&str]| {
        curl(&[&["--cacert", &ca, "--connect-to", &format!("::{https}")], more].concat()).unwrap()
    };
    assert_has(&fetch(&["https://shop.example/"]), &["web: GET / ", "x-forwarded-proto: https"]);
    for version in ["--http1.1", "--http2"] {
        let answer = fetch(&[version, "--compressed", "https://shop.example/long"]);
        assert_has(&answer, &["content-encoding: gzip", "etag: W/\"1\"", "vary: Accept-Encoding"]);
        assert_eq!(answer.matches("<p>Hello</p>").count(), 20_000);
    }
    assert_has(
        &fetch(&["-H", "Accept-Encoding: gzip;q=0", "https://shop.example/long"]),
        &["content-length: 240000"],
    );
}

/// Guarantee F-9, without an authority. The suite `acme` of `cargo xtask conformance` has one.
#[test]
fn a_stored_certificate_is_encrypted_and_outlasts_a_cell_that_loses_it_or_is_down() {
    if curl(&["--version"]).is_none() {
        return left_out("curl is not installed");
    }
    let cell = ProcessCell::start(1);
    let [ca, own] = certificate(&cell, "shop.example");
    let [key, other_key, state] = ["acme.key", "other.key", "state"]
        .map(|name| cell.folder.path().join(name).to_str().unwrap().to_owned());
    assert!([&key, &other_key].iter().all(|file| run(&["token", "key", file]).status.success()));
    assert!(
        apply(&cell, &format!("[[route]]\nhost = ['shop.example', 'new.example']\n{}", to("web")))
            .status
            .success()
    );
    let nobody = format!("https://127.0.0.1:{}/directory", ports(1)[0]);
    let flags = [
        ["--routes", "edge", "--listen-tls", "127.0.0.1:0", "--admin", "127.0.0.1:0", "--state", &state],
        [
            "--acme",
            "ops@shop.example",
            "--acme-key-file",
            &key,
            "--acme-directory",
            &nobody,
            "--acme-ca-file",
            &ca,
        ],
    ];
    let proxy = Proxy::start(&cell, &flags.concat());
    let serves = |proxy: &Proxy| {
        let route = format!("::{}", listener(proxy, 1));
        curl(&["--cacert", &ca, "--connect-to", &route, "https://shop.example/"])
            .unwrap()
            .contains("web: GET")
    };
    let put = |file: &str, key: &str| {
        cell.run(&["route", "cert", "put", "edge", "--tls-cert", file, "--acme-key-file", key])
    };
    let list = || stdout(&cell.run(&["route", "cert", "list", "edge"]));
    assert!(!serves(&proxy) && put(&own, &key).status.success());
    until(true, || serves(&proxy));
    until(true, || figures(&proxy)["handshakes_failed"].as_u64() > Some(0));
    let without_name =
        ["--insecure", "-H", "Host: shop.example", &format!("https://{}/", listener(&proxy, 1))];
    assert_has(&curl(&without_name).unwrap(), &["web: GET"]);
    assert_fails(&put(&own, &other_key), 2, &["another key file"]);
    let with_other_key = [&["proxy", "--acme-key-file", &other_key], &flags[0][..]].concat();
    assert_fails(&cell.run(&with_other_key), 1, &["another key file"]);
    let stored = stdout(&cell.run(&["get", "/certificates/edge/member.web.bramah@given"]));
    let pem = std::fs::read_to_string(&own).unwrap();
    assert!(!stored.contains(pem.lines().skip_while(|line| !line.contains("PRIVATE KEY")).nth(2).unwrap()));
    until(true, || list().contains("new.example: the authority is unavailable"));
    until(true, || figures(&proxy)["certificates_missing"] == 1);
    let replica = cell.layout.addresses().parse().unwrap();
    assert_has(
        &get(replica, "127.0.0.1", "/v1/routes/edge"),
        &["\"name\":\"new.example\",\"state\":\"failing\""],
    );

    // After the third outage in a row, the proxy gives others a chance to take the lock.
    let lock_generation = || {
        let listed = cell.json(&["ls", "/certificates/edge"]);
        let mut entries = listed["entries"].as_array().unwrap().iter();
        entries.find(|it| it["name"].as_str().unwrap().starts_with(".lock-")).unwrap()["lock_generation"]
            .as_u64()
    };
    let before = lock_generation();
    let mut record = crate::support::json(&cell.run(&["get", "/certificates/edge/new.example"]));
    record["setback"]["outages"] = 2.into();
    record["setback"]["retry_at"] = 0.into();
    cell.json(&["set", "/certificates/edge/new.example", &record.to_string()]);
    until(true, || lock_generation() > before);

    let order = r#"{"order":{"authority":"","url":"","placed_at":0,"key":"","challenge":{"token":"t","answer":"t.proof"}},"setback":{"error":"","refusals":0,"outages":0,"retry_at":99999999999}}"#;
    cell.json(&["set", "/certificates/edge/new.example", order]);
    assert_has(
        &get(listener(&proxy, 0), "New.example", "/.well-known/acme-challenge/t"),
        &[" 200 ", "t.proof"],
    );
    assert_has(&get(listener(&proxy, 0), "new.example", "/.well-known/acme-challenge/other"), &[" 308 "]);

    cell.json(&["route", "cert", "remove", "edge", "member.web.bramah"]);
    until(false, || serves(&proxy));
    assert!(put(&own, &key).status.success());
    until(true, || serves(&proxy));
    cell.json(&["rm", "-r", "/certificates"]);
    until(true, || list().contains("it was given"));
    drop(proxy);
    cell.replicas.iter().for_each(|replica| replica.signal(Signal::KILL));
    assert!(serves(&Proxy::start(&cell, &flags.concat())));
    assert_fails(&cell.run(&with_other_key), 1, &["another key file"]);
}

#[test]
fn the_access_log_says_why_a_request_failed() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("access.log");
    let approver =
        scripted(|head| (if head.contains("public.example") { "200 OK" } else { "403 No" }, String::new()));
    let table = format!(
        "trusted_proxies = '127.0.0.1'
        [[route]]\n{web}
        [[route]]\npath = '/small'\nmax_body = '1kB'\n{web}
        [[route]]\nmatch_headers = {{ x-beta = '*' }}\nto = [{{ address = '127.0.0.1:{}' }}]
        [[route]]\npath = '/sso'\nforward_auth = {{ to = {{ address = '{approver}' }}, path = '/' }}\n{web}",
        ports(1)[0],
        web = to("web"),
    );
    let (cell, proxy) = start(&table, &["--access-log", log.to_str().unwrap()]);
    for (header, path, status, logged) in [
        ("Referer: /from", "/", " 200 ", r#""referer":"/from""#),
        ("X-Beta: 1", "/", " 503 ", "refused"),
        ("Content-Length: 1001", "/small", " 413 ", r#""status":413,"error":"#),
        ("A: b", "/SSO", " 400 ", "by its case"),
        ("X-Forwarded-Host: public.example", "/sso", " 403 ", "forward_auth has refused"),
    ] {
        assert_has(&get(proxy.address("listen"), &format!("private.example\r\n{header}"), path), &[status]);
        until(true, || std::fs::read_to_string(&log).unwrap().contains(logged));
    }
    assert_eq!(cell.json(&["route", "explain", "edge", "h/", "-H", "X-Beta: 1"])["route"], "* [x-beta]");
}

#[test]
fn hosts_without_a_certificate_show_and_the_error_of_a_corrected_authority_goes() {
    let cell = ProcessCell::start(1);
    let [ca, _] = certificate(&cell, "ca.example");
    let key = cell.folder.path().join("acme.key").to_str().unwrap().to_owned();
    assert!(run(&["token", "key", &key]).status.success());
    assert!(
        apply(&cell, &format!("[[route]]\nhost = ['a.example', '*.apps.example']\n{}", to("web")))
            .status
            .success()
    );
    let nobody = ports(1)[0];
    for name in ["wrong", "corrected"] {
        let directory = format!("https://127.0.0.1:{nobody}/{name}");
        let flags = ["--routes", "edge", "--listen-tls", "127.0.0.1:0", "--admin", "127.0.0.1:0"];
        let acme = [
            "--acme",
            "ops@a.example",
            "--acme-key-file",
            &key,
            "--acme-ca-file",
            &ca,
            "--acme-directory",
            &directory,
        ];
        let mut proxy = Proxy::start(&cell, &[&flags[..], &acme].concat());
        let list = || cell.json(&["route", "cert", "list", "edge"]);
        until(
            true,
            || matches!(&list()["certificates"].as_array().unwrap()[..], [only] if only["authority"] == *directory),
        );
        assert_eq!(list()["hosts_without_certificate"].to_string(), r#"["*.apps.example"]"#);
        until(true, || figures(&proxy)["certificates_missing"] == 2);
        rustix::process::kill_process(rustix::process::Pid::from_child(&proxy.child), Signal::TERM).unwrap();
        crate::support::wait(&mut proxy.child, crate::support::PATIENCE);
    }
}
