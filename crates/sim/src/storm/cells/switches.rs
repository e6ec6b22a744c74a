//! A counter that an operator keeps switching between two cells, while clients increment it in both (guarantee I-5).

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use bramah_client::{Error, Mirrored, Route};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{sleep, timeout};

use super::{EAST, is_transient, pause, persist};
use crate::storm::application::Application;

pub(super) const SWITCHED: &str = "/switched";

/// What the clients of the counter share.
#[derive(Default)]
pub(super) struct Switches {
    /// The highest value that an increment has returned.
    highest: AtomicI64,
    pub(super) finished: AtomicU64,
}

/// Each increment must return more than all that had ended before it began, in whichever cell.
pub(super) async fn count(application: Application, switches: Arc<Switches>) {
    let mut random = StdRng::seed_from_u64(application.seed);
    let mut client = application.connect(Route::Any, &mut random).await;
    while !application.stopping.load(Ordering::Relaxed) {
        let before = switches.highest.load(Ordering::Relaxed);
        match client.counter(format!("{SWITCHED}/counter")).increment(1).await {
            Ok(value) if value <= before => {
                return application
                    .watch
                    .report(format!("a switched counter went back from {before} to {value}"));
            }
            Ok(value) => _ = switches.highest.fetch_max(value, Ordering::Relaxed),
            Err(Error::SessionExpired { .. }) => client = application.connect(Route::Any, &mut random).await,
            Err(_) => sleep(application.think / 4).await,
        }
        sleep(random.random_range(Duration::ZERO..=application.think / 4)).await;
    }
}

/// Adds the mirror in the cell of the application, before anybody counts.
pub(super) async fn set_up(application: Application) {
    let client = application.connect(Route::Any, &mut StdRng::seed_from_u64(application.seed)).await;
    let top = Mirrored::tree(SWITCHED);
    if let Err(error) = persist(|| client.add_mirror(EAST, &top, &top)).await {
        application.watch.report(format!("{top} cannot be added as a mirror: {error}"));
    }
}

/// Switches to the cell of the application, then to the one at `others`, and so on.
pub(super) async fn switch_back_and_forth(
    application: Application,
    others: Vec<String>,
    switches: Arc<Switches>,
) {
    let mut random = StdRng::seed_from_u64(application.seed);
    let other = Application { addresses: others, ..application.clone() };
    let mut sides = [&application, &other];
    while pause(&application, &mut random).await {
        sleep(random.random_range(Duration::ZERO..=Duration::from_secs(1))).await;
        if let Err(error) = switch(&Mirrored::tree(SWITCHED), sides, &mut random).await {
            return application.watch.report(format!("{SWITCHED} cannot be switched: {error}"));
        }
        switches.finished.fetch_add(1, Ordering::Relaxed);
        sides.reverse();
    }
}

/// Like the command line, each attempt has a session of its own. The first one is often interrupted.
pub(super) async fn switch(
    top: &Mirrored,
    [to, from]: [&Application; 2],
    random: &mut StdRng,
) -> Result<(), Error> {
    let mut limit =
        random.random_bool(0.5).then(|| random.random_range(Duration::ZERO..=Duration::from_millis(100)));
    loop {
        let client = to.connect(Route::Any, random).await;
        let Ok(done) = timeout(limit.take().unwrap_or(Duration::MAX), client.switch_mirror(top)).await else {
            continue;
        };
        let Err(error) = done else { return Ok(()) };
        tracing::info!(%error, "a switch has failed");
        let says = |text| error.to_string().contains(text);
        if says("being switched") {
            // A late request of an interrupted attempt has paused the mirror.
            let _ = from.connect(Route::Any, random).await.switch_mirror(top).await;
        } else if !is_transient(&error) && !says("is not following") {
            return Err(error);
        }
        sleep(Duration::from_millis(200)).await;
    }
}
