//! Makes every panic of the process visible in the status and the metrics. Otherwise it would end its thread or
//! task with only a line on standard error.

use std::sync::Once;

use parking_lot::Mutex;

/// Where the latest panic was, and how many there were.
static PANICS: Mutex<Option<(String, u64)>> = Mutex::new(None);

/// Installs a panic hook, so that the replicas in this process report a warning once any thread or task has panicked.
/// The previous panic hook still runs.
pub fn report_panics() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let previous = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            previous(panic);
            let thread = std::thread::current();
            let location = panic.location().map(ToString::to_string).unwrap_or_default();
            // The message may contain data, so only standard error has it.
            note(format!("the thread {} at {location}", thread.name().unwrap_or("without a name")));
        }));
    });
}

fn note(place: String) {
    let mut panics = PANICS.lock();
    let count = panics.as_ref().map_or(0, |(_, count)| *count);
    *panics = Some((place, count + 1));
}

/// The warning, if there was a panic.
pub fn warning() -> Option<String> {
    let (place, count) = PANICS.lock().clone()?;
    Some(format!(
        "{count} of its tasks panicked, the latest in {place}. Restart the replica, and report this bug \
         with the replica's standard error output"
    ))
}
