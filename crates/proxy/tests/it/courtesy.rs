//! What clients and instances say in ways of their own, and is understood all the same.

use std::sync::Arc;
use std::time::Duration;

use bramah_proxy::Settings;
use bytes::Bytes;
use http::Request;
use hyper::body::Frame;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Semaphore, mpsc};

use crate::support::*;

/// An instance that gives each request on a connection the next of these answers.
async fn answers(all: &'static [&'static str]) -> std::net::SocketAddr {
    scripted(move |_, mut tcp| async move {
        for answer in all {
            if read_head(&mut tcp).await.is_empty() {
                return;
            }
            tcp.write_all(answer.as_bytes()).await.expect("sent");
        }
    })
    .await
}

/// Bytes that should be percent-encoded are so when the instance gets them.
#[tokio::test]
async fn targets_that_are_not_encoded_are_passed_on() {
    let server = Server::mirror(false).await;
    let running = Running::start(Settings::default(), &[server.address]).await;
    let mut client = running.client().await;
    let answer = client.get("/api/v1/query?query=up{job=\"api\"}").await;
    assert!(answer.body.starts_with("GET /api/v1/query?query=up{job=%22api%22} HTTP/1.1\n"), "{answer:?}");
    assert_eq!(client.get("/<plain>").await.status, 200);
}

/// To a client of HTTP/1.0 an answer of unknown length ends with the connection, and it is told so.
#[tokio::test]
async fn http_1_0_is_told_where_an_answer_ends() {
    let chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n";
    let known = "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello";
    let instance = answers(Vec::leak(vec![chunked, known])).await;
    let running = Running::start(patient(), &[instance]).await;
    const GET: &str = "GET / HTTP/1.0\r\nHost: a\r\nConnection: keep-alive\r\n\r\n";
    let mut client = running.client().await;
    client.send(GET).await;
    let (answer, orderly) = client.rest().await;
    assert!(orderly && answer.ends_with("\r\n\r\nhello"), "{answer}");
    assert_eq!(header(&answer, "connection"), Some("close"));
    let mut client = running.client().await;
    client.send(GET).await;
    let answer = client.answer().await;
    assert_eq!((&*answer.body, header(&answer.head, "connection")), ("hello", Some("keep-alive")));
}

/// RFC 9110 §7.8: whoever doesn't want to go over to another protocol answers as if nobody had asked.
#[tokio::test]
async fn upgrades_that_nobody_wants_are_plain_requests() {
    let server = Server::mirror(false).await;
    let running = Running::start(patient(), &[server.address]).await;
    let mut client = running.client().await;
    for _ in 0..3 {
        client.send("GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: TLS/1.2\r\n\r\n").await;
        let answer = client.answer().await;
        assert!(answer.status == 200 && !answer.body.contains("upgrade"), "{answer:?}");
        // The connection must outlast being idle.
        tokio::time::sleep(Duration::from_millis(50)).await;
        client
            .send("POST / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: tcp\r\nContent-Length: 1\r\n\r\nx")
            .await;
        let answer = client.answer().await;
        assert!(answer.status == 200 && answer.body.ends_with("Ok(b\"x\")"), "{answer:?}");
    }
    assert_eq!(server.connections(), 1, "and go by the connections that there are");
}

/// A client that asks first whether its body is welcome sends none if it is not.
#[tokio::test]
async fn the_instance_says_whether_a_body_is_welcome() {
    const ASKS: &str = "POST / HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 5\r\n\r\n";
    let refuses = "HTTP/1.1 401 Unauthorized\r\nContent-Length: 2\r\n\r\nno";
    let running = Running::start(Settings::default(), &[answers(Vec::leak(vec![refuses])).await]).await;
    // The proxy waits only a second for the instance's answer before it asks for the body.
    let answer = despite_stalls(async || {
        let mut client = running.client().await;
        client.send(ASKS).await;
        let answer = client.answer().await;
        if answer.status == 100 { Err(format!("{answer:?}")) } else { Ok(answer) }
    })
    .await;
    assert_eq!((answer.status, &*answer.body), (401, "no"));

    // One that knows nothing of it waits for the body, and gets it.
    for says in ["HTTP/1.1 100 Continue\r\n\r\n", ""] {
        let instance = scripted(move |_, mut tcp| async move {
            let head = read_head(&mut tcp).await;
            assert_eq!(header(&head, "expect"), Some("100-continue"));
            tcp.write_all(says.as_bytes()).await.expect("sent");
            let mut body = [0; 5];
            tcp.read_exact(&mut body).await.expect("a body");
            let answer = [&b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n"[..], &body].concat();
            tcp.write_all(&answer).await.expect("sent");
        })
        .await;
        let running = Running::start(Settings::default(), &[instance]).await;
        let mut client = running.client().await;
        client.send(ASKS).await;
        assert_eq!(client.answer().await.status, 100);
        client.send("hello").await;
        let answer = client.answer().await;
        assert_eq!((answer.status, &*answer.body), (200, "hello"));
    }
}

/// An instance may answer and leave the rest of the request unread. The client is then told to stop.
#[tokio::test]
async fn an_upload_that_nobody_reads_ends_after_its_answer() {
    let refuses = scripted(|_, mut tcp| async move {
        read_head(&mut tcp).await;
        let answer = "HTTP/1.1 413 Content Too Large\r\nContent-Length: 2\r\n\r\nno";
        tcp.write_all(answer.as_bytes()).await.expect("sent");
        std::future::pending::<()>().await;
    })
    .await;
    let running = Running::start(Settings::default(), &[refuses]).await;
    let mut client = http2(running.address()).await;
    let (pieces, body) = mpsc::channel(1);
    let request = Request::post("http://a/").body(streamed(body)).expect("a request");
    let answer = within(client.send_request(request)).await.expect("an answer");
    assert_eq!((answer.status().as_u16(), &*read(answer).await), (413, "no"));
    let piece = Bytes::from_static(&[b'x'; 16 * 1024]);
    within(async { while pieces.send(Frame::data(piece.clone())).await.is_ok() {} }).await;
}

/// Where instances are is nobody's business outside.
#[tokio::test]
async fn errors_name_no_instance() {
    let dead = nobody().await;
    let breaks = scripted(|_, mut tcp| async move { drop(read_head(&mut tcp).await) }).await;
    for (instance, status) in [(dead, 503), (breaks, 502)] {
        let running = Running::start(Settings::default(), &[instance]).await;
        let answer = running.client().await.get("/").await;
        assert_eq!(answer.status, status);
        assert!(!answer.body.contains(&instance.port().to_string()), "{answer:?}");
    }
}

/// An instance that says how long it keeps a connection is asked by it no later than that.
#[tokio::test]
async fn connections_are_kept_as_long_as_the_instance_says() {
    for (says, connections) in [("timeout=1", 3), ("timeout=500, max=9", 1), ("max=9", 1)] {
        let server = Server::start(false, move |_| async move {
            let mut response = text("a");
            response.headers_mut().insert("keep-alive", says.parse().expect("a value"));
            response
        })
        .await;
        let running = Running::start(patient(), &[server.address]).await;
        let mut client = running.client().await;
        for _ in 0..3 {
            assert_eq!(client.get("/").await.status, 200);
        }
        assert_eq!(server.connections(), connections, "{says}");
    }
}

/// RFC 9112 §5.1 and §4: spaces before the colon are taken away, and a status keeps its name.
#[tokio::test]
async fn odd_answers_are_passed_on() {
    let odd = "HTTP/1.1 299 Rather Fine\r\nX-A : b\r\nContent-Length: 0\r\n\r\n";
    let nameless = "HTTP/1.1 298\r\nContent-Length: 0\r\n\r\n";
    let running = Running::start(patient(), &[answers(Vec::leak(vec![odd, nameless])).await]).await;
    let mut client = running.client().await;
    let answer = client.get("/").await;
    assert!(answer.head.starts_with("HTTP/1.1 299 Rather Fine\r\n"), "{answer:?}");
    assert_eq!(header(&answer.head, "x-a"), Some("b"));
    assert!(client.get("/").await.head.starts_with("HTTP/1.1 298 \r\n"));
    client.send("CONNECT a:1 HTTP/1.1\r\nHost: a:1\r\n\r\n").await;
    let answer = client.answer().await;
    assert_eq!(answer.status, 405);
    assert!(header(&answer.head, "allow").is_some_and(|methods| methods.contains("GET")), "{answer:?}");
}

/// RFC 9110 §15.2: what comes before an answer is for the client too, if it knows such a thing.
#[tokio::test]
async fn early_hints_come_early() {
    let told = Arc::new(Semaphore::new(0));
    let was_told = Arc::clone(&told);
    let instance = scripted(move |_, mut tcp| {
        let told = Arc::clone(&was_told);
        async move {
            let head = read_head(&mut tcp).await;
            let hints = "HTTP/1.1 103 Early Hints\r\nLink: </a.css>; rel=preload\r\nConnection: x\r\n\r\n";
            tcp.write_all(hints.as_bytes()).await.expect("sent");
            if !head.contains("/at-once") {
                told.acquire().await.expect("it stays").forget();
            }
            tcp.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nab").await.expect("sent");
        }
    })
    .await;
    let running = Running::start(Settings::default(), &[instance]).await;
    let mut client = running.client().await;
    for path in ["/", "/at-once"] {
        let hints = client.get(path).await;
        assert_eq!((hints.status, header(&hints.head, "link")), (103, Some("</a.css>; rel=preload")));
        assert_eq!(header(&hints.head, "connection"), None);
        told.add_permits(1);
        let answer = client.answer().await;
        assert_eq!((answer.status, &*answer.body), (200, "ab"));
    }
    client.send("GET /at-once HTTP/1.0\r\n\r\n").await;
    assert_eq!(client.answer().await.status, 200);
}

/// A client may close its half when it has asked, and still gets its answer.
#[tokio::test]
async fn a_client_that_has_no_more_to_say_is_answered() {
    let (asked, answer) = (Arc::new(Semaphore::new(0)), Arc::new(Semaphore::new(0)));
    let (was_asked, may_answer) = (Arc::clone(&asked), Arc::clone(&answer));
    let server = Server::start(false, move |_| {
        was_asked.add_permits(1);
        let may_answer = Arc::clone(&may_answer);
        async move {
            may_answer.acquire().await.expect("it stays").forget();
            text("late")
        }
    })
    .await;
    let running = Running::start(Settings::default(), &[server.address]).await;
    let mut client = running.client().await;
    client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
    client.tcp.shutdown().await.expect("its half is closed");
    within(asked.acquire()).await.expect("it stays").forget();
    answer.add_permits(1);
    let (answer, _) = client.rest().await;
    assert!(answer.ends_with("late"), "{answer}");
}
