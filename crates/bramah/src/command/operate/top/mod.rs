//! `bramah top`: shows what happens in the cell, what is wrong, and what to do about it.

mod sample;
mod lists;
mod text;
mod tenants;
mod picture;
mod json;
mod terminal;

use std::time::{Duration, Instant};

use tokio::signal::unix::{SignalKind, signal};

use self::lists::Lists;
use self::picture::Picture;
use self::sample::{ask, problems, total};
use self::terminal::Terminal;
use super::status::survey::Survey;
use crate::cli::{Shared, TopArgs};
use crate::command::helpers::connect::status_builder;
use crate::command::helpers::process::Signals;
use crate::command::helpers::wording::nobody;
use crate::output::{Failure, Printer};

/// How long a replica may take to tell its status. One that hangs delays the picture by this time.
const STATUS_LIMIT: Duration = Duration::from_secs(1);

/// How long the picture names the previous leader.
const REMEMBER_LEADER: Duration = Duration::from_secs(60);

/// The width without a terminal.
const WIDTH: usize = 80;

/// Shows the cell until somebody ends it, or once if nobody watches.
pub async fn run(shared: &Shared, args: TopArgs) -> Result<(), Failure> {
    if args.once || shared.is_json() || !terminal::is_live() {
        return once(shared, args.interval).await;
    }
    let mut signals = Signals::install()?;
    let terminal = Terminal::open()?;
    tokio::select! {
        done = watch(shared, args.interval, &terminal) => done,
        () = terminal.asked_to_end() => Ok(()),
        () = signals.next() => Ok(()),
    }
}

/// Prints one picture. Rates need two samples.
async fn once(shared: &Shared, interval: Duration) -> Result<(), Failure> {
    let mut view = View::default();
    let connect = status_builder(shared);
    let limit = shared.timeout.min(STATUS_LIMIT);
    let replies = ask(&connect, &shared.addresses, &mut view.members, limit).await;
    if replies.iter().all(|(_, reply)| reply.is_err()) {
        return Err(nobody(&shared.addresses, &replies));
    }
    view.add(Survey::of(replies));
    view.lists.refresh(shared, &view.members).await;
    tokio::time::sleep(interval).await;
    let replies = ask(&connect, &shared.addresses, &mut view.members, limit).await;
    view.add(Survey::of(replies));
    view.lists.take().await;
    view.draw(|picture| {
        let lines = picture.lines(WIDTH, None).into_iter().map(|line| line.text.trim_end().to_owned());
        let text = lines.collect::<Vec<_>>().join("\n");
        Printer { json: shared.is_json() }.answer(text, json::as_json(picture))
    })
}

async fn watch(shared: &Shared, interval: Duration, terminal: &Terminal) -> Result<(), Failure> {
    let resized = signal(SignalKind::window_change());
    let mut resized =
        resized.map_err(|error| Failure::refused(format!("cannot listen for signals: {error}")))?;
    let connect = status_builder(shared);
    let limit = shared.timeout.min(STATUS_LIMIT);
    let mut view = View::default();
    loop {
        let began = Instant::now();
        let replies = ask(&connect, &shared.addresses, &mut view.members, limit).await;
        view.add(Survey::of(replies));
        view.lists.refresh(shared, &view.members).await;
        let next_size = async || {
            resized.recv().await;
        };
        let draw = || {
            let (width, height) = terminal.size();
            view.draw(|picture| terminal.show(&picture.lines(width, Some(height))))
        };
        draw_for(interval.saturating_sub(began.elapsed()), next_size, draw).await?;
    }
}

/// Draws now, and whenever the terminal has another size. Another sample at once would give useless rates.
async fn draw_for(
    time: Duration,
    mut next_size: impl AsyncFnMut(),
    draw: impl Fn() -> Result<(), Failure>,
) -> Result<(), Failure> {
    let end = tokio::time::sleep(time);
    tokio::pin!(end);
    loop {
        draw()?;
        tokio::select! {
            () = &mut end => return Ok(()),
            () = next_size() => {}
        }
    }
}

/// What is known about the cell.
#[derive(Default)]
struct View {
    /// The addresses of the members, as the newest answer had them.
    members: Vec<String>,
    now: Option<Survey>,
    before: Option<Survey>,
    lists: Lists,
    /// The last leader that was seen.
    leader: Option<u64>,
    /// The one before, and when it was replaced.
    changed: Option<(u64, Instant)>,
}

impl View {
    fn add(&mut self, sample: Survey) {
        if let Some(leader) = sample.leader
            && let Some(previous) = self.leader.replace(leader).filter(|previous| *previous != leader)
        {
            self.changed = Some((previous, Instant::now()));
        }
        self.before = self.now.replace(sample);
    }

    fn draw(&self, show: impl FnOnce(&Picture<'_>) -> Result<(), Failure>) -> Result<(), Failure> {
        let Some(now) = &self.now else { return Ok(()) };
        let before = self.before.as_ref().unwrap_or(now);
        let total = total(before, now);
        let problems = problems(now, total.as_ref());
        let changed = self.changed.map(|(previous, at)| (previous, at.elapsed()));
        show(&Picture {
            now,
            before,
            total: total.as_ref(),
            problems: &problems,
            lists: &self.lists,
            changed: changed.filter(|(_, ago)| *ago < REMEMBER_LEADER),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::sample::tests::{answer, silence};
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn another_size_changes_the_picture_and_not_the_interval() {
        let (began, drawn) = (tokio::time::Instant::now(), Cell::new(0));
        let next_size = async || tokio::time::sleep(Duration::from_millis(300)).await;
        let draw = || {
            drawn.set(drawn.get() + 1);
            Ok(())
        };
        assert!(draw_for(Duration::from_secs(1), next_size, draw).await.is_ok());
        assert_eq!((drawn.get(), began.elapsed()), (4, Duration::from_secs(1)));
    }

    /// The picture while the leader fails: the others are shown all the time.
    #[test]
    fn a_fail_over_is_followed() {
        let mut view = View::default();
        let heading = |view: &View| {
            let mut heading = String::new();
            let drawn = view.draw(|picture| {
                heading = picture.lines(100, None)[0].text.clone();
                Ok(())
            });
            assert!(drawn.is_ok());
            heading
        };
        assert_eq!(heading(&view), "", "nothing is known yet");
        view.add(Survey::of(vec![answer(1, 1), answer(2, 1), answer(3, 1)]));
        assert!(heading(&view).contains("leader is replica 1 (term 7)"), "{}", heading(&view));
        let after = |leader: Option<u64>| {
            let mut reply = answer(2, 2);
            if let Ok(status) = &mut reply.1 {
                match leader {
                    Some(number) => status.leader.as_mut().expect("it has one").replica = number,
                    None => status.leader = None,
                }
            }
            Survey::of(vec![reply, silence(1)])
        };
        view.add(after(None));
        assert!(heading(&view).contains("there is no leader"), "{}", heading(&view));
        view.add(after(Some(2)));
        assert!(heading(&view).contains("leader is replica 2") && heading(&view).contains("ago it was 1"));
    }
}
