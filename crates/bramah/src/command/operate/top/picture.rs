//! The whole output as lines that fit into the terminal.

use std::time::Duration;

use bramah_client::diagnosis::{Problem, Severity};
use bramah_client::{Latencies, LockInfo, LockParty, SessionEntry};

use super::lists::Lists;
use super::sample::{Activity, activity};
use super::tenants;
use super::text::{Line, cell, cut, wrap};
use crate::command::operate::status::survey::{Replica, Survey};
use crate::numbers::{bytes, since, with_separators};

/// The headings and widths of the columns for replicas. With the blanks between them they fit into 80 columns.
const COLUMNS: [(&str, usize); 8] = [
    ("id", 3),
    ("role", 9),
    ("lag", 6),
    ("sync", 7),
    ("writes/s", 8),
    ("reads/s", 8),
    ("memory", 9),
    ("address", 21),
];

/// Everything that is shown.
pub(super) struct Picture<'a> {
    pub(super) now: &'a Survey,
    pub(super) before: &'a Survey,
    pub(super) total: Option<&'a Activity>,
    pub(super) problems: &'a [Problem],
    pub(super) lists: &'a Lists,
    /// The previous leader, and how long ago another one was seen.
    pub(super) changed: Option<(u64, Duration)>,
}

impl Picture<'_> {
    /// Lines of at most `width` columns. If there is not enough room for all, `height` says how many lines there
    /// are; the lists get what the rest leaves.
    pub(super) fn lines(&self, width: usize, height: Option<usize>) -> Vec<Line> {
        let mut lines = vec![Line::heading(self.heading())];
        lines.extend(self.total.into_iter().flat_map(|total| {
            let writes = pace("writes", total.writes_per_second, &total.traffic.writes);
            [writes, pace("reads", total.reads_per_second, &total.traffic.reads)].map(Line::plain)
        }));
        lines.push(Line::plain(""));
        lines.push(Line::heading(row(&COLUMNS.map(|(name, _)| name.to_owned()), width)));
        lines.extend(self.now.replicas.iter().map(|replica| self.replica(replica, width)));
        for problem in self.problems {
            lines.push(Line::plain(""));
            let line = if problem.severity == Severity::Notice { Line::heading } else { Line::problem };
            lines.extend(wrap(&problem.what, width).into_iter().map(line));
            for text in [problem.detail.as_str(), problem.advice].into_iter().filter(|text| !text.is_empty())
            {
                let wrapped = wrap(text, width.saturating_sub(2));
                lines.extend(wrapped.into_iter().map(|line| Line::plain(format!("  {line}"))));
            }
        }
        let found = &self.lists.found;
        let mut lists = [
            tenants::callers(found),
            self.locks(),
            tenants::locks(found),
            self.sessions(),
            tenants::sessions(found),
        ];
        // The longest list gives up a line until all fit.
        let rest = height.map_or(usize::MAX, |height| height.saturating_sub(lines.len()));
        for _ in rest..lists.iter().map(Vec::len).sum() {
            lists.iter_mut().max_by_key(|list| list.len()).and_then(Vec::pop);
        }
        lines.extend(lists.into_iter().flatten());
        lines.truncate(height.unwrap_or(usize::MAX));
        lines.iter_mut().for_each(|line| line.text = cut(&line.text, width));
        lines
    }

    fn heading(&self) -> String {
        let Some(best) = self.now.best() else { return "no replica answers".to_owned() };
        let leader = match (self.now.leader, self.changed) {
            (Some(leader), Some((previous, ago))) => {
                format!("leader is replica {leader}, {} ago it was {previous}", since(ago.as_millis() as u64))
            }
            (Some(leader), None) => format!("leader is replica {leader} (term {})", self.now.term),
            (None, _) => "there is no leader".to_owned(),
        };
        let nodes = with_separators(best.nodes);
        let sessions = with_separators(best.sessions);
        format!("cell {}: {leader}; {nodes} nodes, {sessions} sessions", best.cell)
    }

    fn replica(&self, replica: &Replica, width: usize) -> Line {
        let number = replica.number.map_or_else(|| "?".to_owned(), |number| number.to_string());
        let address = replica.address.clone();
        let Some(status) = replica.status() else {
            let unknown = String::new;
            let cells =
                [number, "down".to_owned(), unknown(), unknown(), unknown(), unknown(), unknown(), address];
            return Line::problem(row(&cells, width));
        };
        let activity = activity(self.before, status);
        let rate = |rate: fn(&Activity) -> f64| {
            activity.as_ref().map_or_else(|| "-".to_owned(), |now| per_second(rate(now)))
        };
        let sync = status.sync_us.map(|sync| latency(Duration::from_micros(sync)));
        let cells = [
            number,
            status.role.clone(),
            replica.lag.to_string(),
            sync.unwrap_or_else(|| "-".to_owned()),
            rate(|activity| activity.writes_per_second),
            rate(|activity| activity.reads_per_second),
            bytes(status.memory_bytes),
            address,
        ];
        let text = row(&cells, width);
        if self.now.is_well(replica) { Line::plain(text) } else { Line::problem(text) }
    }

    fn locks(&self) -> Vec<Line> {
        let old = self.lists.answered.filter(|_| self.lists.error.is_some());
        let state = match (old, &self.lists.error) {
            (Some(answered), _) => format!(" ({} ago)", since(answered.elapsed().as_millis() as u64)),
            (None, Some(error)) => format!(": {error}"),
            (None, None) => String::new(),
        };
        let mut lines = vec![Line::plain(""), Line::heading(format!("locks that clients wait for{state}"))];
        if self.lists.found.locks.is_empty() && self.lists.answered.is_some() {
            lines.push(Line::plain("none"));
        }
        lines.extend(self.lists.found.locks.iter().flat_map(lock).map(Line::plain));
        lines
    }

    fn sessions(&self) -> Vec<Line> {
        let sessions = &self.lists.found.sessions;
        if sessions.is_empty() {
            return Vec::new();
        }
        let mut lines = vec![Line::plain(""), Line::heading("holds  waits  handles  session")];
        lines.extend(sessions.iter().map(|entry| Line::plain(session(entry))));
        lines
    }
}

/// The last column gets the rest of the width.
fn row(cells: &[String; COLUMNS.len()], width: usize) -> String {
    let mut text = String::new();
    for (index, (content, (_, columns))) in cells.iter().zip(COLUMNS).enumerate() {
        if index + 1 == COLUMNS.len() {
            text.push_str(content);
        } else {
            text.push_str(&cell(content, columns));
            text.push(' ');
        }
    }
    cut(text.trim_end(), width)
}

/// How many requests there were, and how long they took.
fn pace(what: &str, rate: f64, latencies: &Latencies) -> String {
    let within = |part| latencies.quantile(part).map(latency);
    let latency = match (within(0.5), within(0.99)) {
        (Some(half), Some(most)) => format!("median {half}, p99 {most}"),
        _ => String::new(),
    };
    let rate = format!("{}/s", per_second(rate));
    format!("{} {} {latency}", cell(what, 6), cell(&rate, 10)).trim_end().to_owned()
}

fn per_second(rate: f64) -> String {
    if rate > 0.0 && rate < 10.0 { format!("{rate:.1}") } else { with_separators(rate.round() as u64) }
}

fn latency(time: Duration) -> String {
    let milliseconds = time.as_secs_f64() * 1e3;
    if milliseconds < 10.0 { format!("{milliseconds:.1} ms") } else { format!("{milliseconds:.0} ms") }
}

/// Who holds a lock, and who waits for it.
fn lock(lock: &LockInfo) -> [String; 2] {
    let party = |party: &LockParty| format!("{} for {}", party.client, since(party.for_ms));
    let holders = match lock.holders.first() {
        Some(first) if lock.holder_count > 1 => {
            format!("held by {} and {} more", party(first), lock.holder_count - 1)
        }
        Some(first) => format!("held by {}", party(first)),
        None if !lock.withheld.is_empty() => lock.withheld.clone(),
        None => format!("free in {} (lock-delay)", since(lock.delay_left_ms)),
    };
    let waiters: Vec<String> = lock.waiters.iter().take(3).map(party).collect();
    let more = lock.waiter_count.saturating_sub(waiters.len() as u64);
    let more = if more > 0 { format!(", and {more} more") } else { String::new() };
    [
        format!("{}  {holders}", lock.path),
        format!("  {} waiting: {}{more}", lock.waiter_count, waiters.join(", ")),
    ]
}

fn session(entry: &SessionEntry) -> String {
    let SessionEntry { holding, waiting, handles, client, session, .. } = entry;
    let [holding, waiting, handles] =
        [(holding, 5), (waiting, 5), (handles, 7)].map(|(count, width)| cell(&count.to_string(), width));
    format!("{holding}  {waiting}  {handles}  {client} ({session}, open for {})", since(entry.open_for_ms))
}

#[cfg(test)]
mod tests {
    use super::super::sample::tests::{answer, silence};
    use super::super::sample::{problems, total};
    use super::super::text::Emphasis;
    use super::*;

    /// What is shown of a cell whose replica 3 is down.
    fn shown(lists: &Lists, width: usize, height: Option<usize>) -> Vec<Line> {
        let before = Survey::of(vec![answer(1, 1_000), answer(2, 1_000), answer(3, 1_000)]);
        let now = Survey::of(vec![answer(1, 2_000), answer(2, 2_000), silence(3)]);
        let total = total(&before, &now);
        let problems = problems(&now, total.as_ref());
        let changed = Some((3, Duration::from_secs(12)));
        let (now, before, total) = (&now, &before, total.as_ref());
        Picture { now, before, total, problems: &problems, lists, changed }.lines(width, height)
    }

    #[test]
    fn everything_fits_into_80_columns_and_any_height() {
        let lists = Lists::default();
        let lines = shown(&lists, 80, None);
        assert!(lines.iter().all(|line| line.text.chars().count() <= 80), "{lines:?}");
        let text: Vec<&str> = lines.iter().map(|line| line.text.as_str()).collect();
        assert_eq!(text[0], "cell west: leader is replica 1, 12 s ago it was 3; 1,204 nodes, 0 sessions");
        assert!(
            text.iter().any(|line| line.starts_with("1   leader    0") && line.ends_with("10.0.0.1:7501"))
        );
        let down =
            lines.iter().find(|line| line.text.starts_with("3   down")).expect("a row for each replica");
        assert_eq!(down.emphasis, Emphasis::Problem);
        assert!(
            text.contains(&"  start it again, or check its network: it catches up by itself"),
            "{text:?}"
        );
        for height in 0..30 {
            assert!(shown(&lists, 20, Some(height)).len() <= height);
        }
    }

    #[test]
    fn rates_and_latencies_are_short() {
        assert_eq!([0.0, 0.24, 12.4, 12_345.6].map(per_second), ["0", "0.2", "12", "12,346"]);
        assert_eq!([400, 12_400].map(|time| latency(Duration::from_micros(time))), ["0.4 ms", "12 ms"]);
        assert_eq!(pace("reads", 0.0, &Latencies::default()), "reads  0/s");
    }
}
