//! The access log: one JSON object for each request or TCP connection. A thread writes it, so a slow disk delays no request.

use std::fs::OpenOptions;
use std::io::{self, BufWriter, Write};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Instant, SystemTime};

use serde::Serialize;
use tokio::sync::oneshot;

/// How many lines may wait. Further ones are lost, and counted.
const QUEUE: usize = 16_384;
/// Longer paths and headers are cut, which bounds the memory of the queue.
const MAX_TEXT_BYTES: usize = 2_048;

/// One line. Fields that do not apply are left out.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Entry {
    time: String,
    pub(crate) client: Option<IpAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) request_id: Option<String>,
    #[serde(flatten)]
    pub(crate) request: Option<Request>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) route: Option<Arc<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) instance: Option<Arc<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) upstream: Option<SocketAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) status: Option<u16>,
    /// Why the proxy has failed or refused it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<String>,
    /// What the client got, without headers.
    pub(crate) bytes: u64,
    pub(crate) complete: bool,
    duration_ms: f64,
    #[serde(skip)]
    begun: Option<(Instant, SystemTime)>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Request {
    method: String,
    host: String,
    path: String,
    protocol: String,
    scheme: &'static str,
    user_agent: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    referer: String,
}

impl Request {
    pub(crate) fn of(head: &http::request::Parts, tls: bool) -> Self {
        let text =
            |bytes: &[u8]| String::from_utf8_lossy(&bytes[..bytes.len().min(MAX_TEXT_BYTES)]).into_owned();
        let header = |name| head.headers.get(name).map_or(&[][..], http::HeaderValue::as_bytes);
        Request {
            method: text(head.method.as_str().as_bytes()),
            host: text(head.uri.authority().map_or(header(http::header::HOST), |it| it.as_str().as_bytes())),
            path: text(head.uri.path_and_query().map_or("", |path| path.as_str()).as_bytes()),
            protocol: format!("{:?}", head.version),
            user_agent: text(header(http::header::USER_AGENT)),
            referer: text(header(http::header::REFERER)),
            scheme: if tls { "https" } else { "http" },
        }
    }
}

impl Entry {
    pub(crate) fn begin(client: IpAddr) -> Box<Entry> {
        let begun = Some((Instant::now(), SystemTime::now()));
        Box::new(Entry { client: Some(client.to_canonical()), begun, ..Entry::default() })
    }
}

enum Message {
    Line(Box<Entry>),
    /// Answered once all earlier lines are written.
    Flush(oneshot::Sender<()>),
}

#[derive(Debug, Default)]
struct Signals {
    lost: AtomicU64,
    must_reopen: AtomicBool,
}

#[derive(Debug)]
pub(crate) struct AccessLog {
    messages: SyncSender<Message>,
    signals: Arc<Signals>,
}

impl AccessLog {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let (messages, received) = sync_channel(QUEUE);
        let signals = Arc::<Signals>::default();
        let writer = Writer {
            file: open(path)?,
            path: path.to_owned(),
            signals: Arc::clone(&signals),
            is_failing: false,
        };
        std::thread::Builder::new().name("access-log".into()).spawn(move || writer.run(&received))?;
        Ok(AccessLog { messages, signals })
    }

    pub(crate) fn write(&self, mut entry: Box<Entry>) {
        entry.duration_ms = entry.begun.map_or(0.0, |(begun, _)| begun.elapsed().as_micros() as f64 / 1e3);
        if self.messages.try_send(Message::Line(entry)).is_err() {
            self.signals.lost.fetch_add(1, Relaxed);
        }
    }

    /// The next line goes to the file that has the name then.
    pub(crate) fn reopen(&self) {
        self.signals.must_reopen.store(true, Relaxed);
    }

    pub(crate) async fn flush(&self) {
        let (done, flushed) = oneshot::channel();
        if self.messages.try_send(Message::Flush(done)).is_ok() {
            let _ = flushed.await;
        }
    }

    pub(crate) fn lost(&self) -> u64 {
        self.signals.lost.load(Relaxed)
    }
}

fn open(path: &Path) -> io::Result<BufWriter<Box<dyn Write + Send>>> {
    if path == Path::new("-") {
        return Ok(BufWriter::new(Box::new(io::stdout())));
    }
    Ok(BufWriter::with_capacity(64 << 10, Box::new(OpenOptions::new().create(true).append(true).open(path)?)))
}

struct Writer {
    file: BufWriter<Box<dyn Write + Send>>,
    path: PathBuf,
    signals: Arc<Signals>,
    is_failing: bool,
}

impl Writer {
    fn run(mut self, messages: &Receiver<Message>) {
        while let Ok(first) = messages.recv() {
            let mut lines = Vec::new();
            let mut waiting = Vec::new();
            for message in [first].into_iter().chain(messages.try_iter()).take(QUEUE) {
                match message {
                    Message::Line(entry) => lines.push(*entry),
                    Message::Flush(done) => waiting.push(done),
                }
            }
            let count = lines.len() as u64;
            let failure = self.write(lines).err();
            if let Some(error) = &failure {
                self.signals.lost.fetch_add(count, Relaxed);
                self.signals.must_reopen.store(true, Relaxed);
                if !self.is_failing {
                    tracing::warn!(path = %self.path.display(), %error, "cannot write the access log, so its lines are lost");
                }
            }
            self.is_failing = failure.is_some();
            waiting.into_iter().for_each(|done| _ = done.send(()));
        }
    }

    fn write(&mut self, lines: Vec<Entry>) -> io::Result<()> {
        if self.signals.must_reopen.swap(false, Relaxed) {
            self.file = open(&self.path)?;
        }
        for mut entry in lines {
            let time =
                entry.begun.map_or(SystemTime::UNIX_EPOCH, |(_, time)| time.max(SystemTime::UNIX_EPOCH));
            entry.time = humantime::format_rfc3339_millis(time).to_string();
            // One write for each line, so that two proxies can share the file.
            let mut line = serde_json::to_vec(&entry)?;
            line.push(b'\n');
            self.file.write_all(&line)?;
        }
        self.file.flush()
    }
}
