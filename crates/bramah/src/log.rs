//! The log of a process, on standard error: text for people, or one JSON object on each line.

mod queue;
mod targets;

use std::fmt;
use std::io::IsTerminal;
use std::sync::OnceLock;
use std::time::Duration;

use serde_json::{Map, Value};
use tracing::{Event, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::{self, Format, Json, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

use self::queue::LineQueue;
use crate::output::Failure;

/// How much may wait for standard error: some 20,000 lines.
const MAX_QUEUE_BYTES: usize = 4 << 20;

/// How long the end of the process waits for standard error.
const FLUSH_LIMIT: Duration = Duration::from_secs(2);

/// Set once the log has started.
static QUEUE: OnceLock<&LineQueue> = OnceLock::new();

/// The format of the log.
pub enum LogFormat {
    /// Text for people.
    Text,
    /// One JSON object on each line. Each also has these fields, which say which process wrote it.
    Json(Map<String, Value>),
}

/// Starts logging to standard error what the filter `level` lets through.
pub fn start(level: &str, format: LogFormat) -> Result<(), Failure> {
    let filter = EnvFilter::try_new(targets::resolve(level)).map_err(|error| {
        Failure::usage(format!(
            "`log_level`: {level:?} is not a filter ({error}); write info, or info,openraft=warn"
        ))
    })?;
    let queue = start_writer().map_err(|error| Failure::refused(format!("cannot start logging: {error}")))?;
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(move || queue);
    let started = match format {
        LogFormat::Text => builder.with_ansi(std::io::stderr().is_terminal()).try_init(),
        LogFormat::Json(origin) => builder.json().event_format(JsonWithOrigin::new(origin)).try_init(),
    };
    started.map_err(|error| Failure::refused(format!("cannot start logging: {error}")))
}

fn start_writer() -> std::io::Result<&'static LineQueue> {
    let queue: &LineQueue = Box::leak(Box::new(LineQueue::new(MAX_QUEUE_BYTES)));
    std::thread::Builder::new().name("stderr".to_owned()).spawn(move || {
        loop {
            queue.write_next(&mut std::io::stderr(), |lines| {
                tracing::error!(lines, "dropped log lines because standard error was too slow");
            });
        }
    })?;
    Ok(QUEUE.get_or_init(|| queue))
}

/// Writes the rest of the log, and then the failure that ends the process, if there is one. A process with a log ends
/// in time even if nobody reads it.
pub(crate) fn finish(failure: Option<&Failure>, as_json: bool) {
    let Some(queue) = QUEUE.get() else {
        if let Some(failure) = failure {
            failure.write(as_json);
        }
        return;
    };
    if let Some(line) = failure.and_then(|failure| failure.line(as_json)) {
        queue.push_last(line + "\n");
    }
    queue.wait_until_written(FLUSH_LIMIT);
}

/// The JSON of `tracing-subscriber`, with further fields at the end of each object.
struct JsonWithOrigin {
    json: Format<Json>,
    /// The further fields as JSON, each after a comma.
    origin: String,
}

impl JsonWithOrigin {
    fn new(origin: Map<String, Value>) -> Self {
        let origin = origin.into_iter().map(|(name, value)| format!(",{}:{value}", Value::String(name)));
        Self { json: format::json(), origin: origin.collect() }
    }
}

impl<S, N> FormatEvent<S, N> for JsonWithOrigin
where
    S: Subscriber + for<'span> LookupSpan<'span>,
    N: for<'writer> FormatFields<'writer> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut line = String::new();
        self.json.format_event(context, Writer::new(&mut line), event)?;
        let object = line.trim_end();
        writeln!(writer, "{}{}}}", object.strip_suffix('}').unwrap_or(object), self.origin)
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::{Arc, Mutex};

    use super::*;

    struct Lines(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Lines {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().expect("nobody panics").extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn each_json_object_says_which_process_wrote_it() {
        let written = Arc::new(Mutex::new(Vec::new()));
        let sink = Arc::clone(&written);
        let origin = Map::from_iter([
            ("cell".to_owned(), Value::from("west")),
            ("replica".to_owned(), Value::from(3)),
        ]);
        let subscriber = tracing_subscriber::fmt()
            .with_writer(move || Lines(Arc::clone(&sink)))
            .json()
            .event_format(JsonWithOrigin::new(origin))
            .finish();
        tracing::subscriber::with_default(subscriber, || {
            tracing::info!(session = 7, path = "/a\"b", "it \"works\"\nwell");
            tracing::warn!("again");
        });
        let written = String::from_utf8(written.lock().expect("nobody panics").clone()).expect("text");
        let objects: Vec<Value> =
            written.lines().map(|line| serde_json::from_str(line).expect("an object on each line")).collect();
        assert_eq!(objects.len(), 2);
        let first = &objects[0];
        assert_eq!((&first["cell"], &first["replica"]), (&Value::from("west"), &Value::from(3)));
        assert_eq!((&first["level"], &first["fields"]["session"]), (&Value::from("INFO"), &Value::from(7)));
        assert_eq!(first["fields"]["message"], "it \"works\"\nwell");
        assert_eq!(first["fields"]["path"], "/a\"b");
        assert!(first["timestamp"].is_string() && first["target"].is_string());
    }
}
