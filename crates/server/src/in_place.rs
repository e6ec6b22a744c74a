//! A replica without its own threads, for simulations: it runs on the runtime that starts it, with simulated
//! time, disks and connections, but with the code that serves users.

use std::sync::Arc;

use bramah_cell::spans::SpanRecorder;
use bramah_cell::{Cell, StartError, World};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::backups::{self, BackupSchedule};
use crate::front::observer::Observer;
use crate::options::ServerOptions;
use crate::port;
use crate::server::{FRONT_STOP_LIMIT, ServerConfig, cell_config, listen, serve_options};
use crate::warnings::Warnings;

/// A replica on the runtime that started it. It ends with that runtime, or by [`InPlace::stop`].
pub struct InPlace {
    cell: Cell,
    stop: watch::Sender<bool>,
    serving: JoinHandle<()>,
    dispatching: JoinHandle<()>,
    backups: Option<JoinHandle<()>>,
}

impl std::fmt::Debug for InPlace {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "replica {}", self.cell.replica())
    }
}

impl InPlace {
    /// Starts the replica of the cell, then its front.
    ///
    /// # Errors
    /// The same as for [`crate::Server::start`].
    pub async fn start(config: ServerConfig, world: World) -> Result<InPlace, StartError> {
        Self::start_with_backups(config, world, None).await
    }

    /// The same with scheduled backups. Only a [`BackupStore`](crate::BackupStore) needs no thread.
    ///
    /// # Errors
    /// The same as for [`crate::Server::start`].
    pub async fn start_with_backups(
        config: ServerConfig,
        world: World,
        schedule: Option<BackupSchedule>,
    ) -> Result<InPlace, StartError> {
        let transport = Arc::clone(&world.transport);
        let (options, clock) = (ServerOptions::default(), world.clock.clone());
        let observer = Observer::new(None, SpanRecorder::default(), clock.clone());
        let mut options = serve_options(&config, &options, observer, clock.clone())?;
        // Nobody else reaches simulated connections.
        options.sources.warnings = Warnings::default();
        // A status contains figures of the real process, with which a simulation would not be repeatable.
        options.records_history = false;
        let cell = Cell::start(cell_config(&config), world).await?;
        let listener = listen(transport.as_ref(), &config.clients_listen).await?;
        let reports = options.sources.backups.clone();
        let backups =
            schedule.map(|schedule| tokio::spawn(backups::follow(cell.clone(), schedule, reports, clock)));
        let (stop, mut stopped) = watch::channel(false);
        let stopping = async move {
            let _ = stopped.wait_for(|stop| *stop).await;
        };
        let serving = tokio::spawn(port::serve(cell.clone(), vec![listener], options, stopping));
        let dispatching = tokio::spawn(cell.dispatch_events());
        Ok(InPlace { cell, stop, serving, dispatching, backups })
    }

    /// The interface of the cell.
    pub fn cell(&self) -> &Cell {
        &self.cell
    }

    /// Finishes what is under way, hands over leadership, and stops (guarantee G-12).
    pub async fn stop(self) {
        self.cell.hand_over().await;
        self.backups.inspect(JoinHandle::abort);
        self.stop.send_replace(true);
        let _ = tokio::time::timeout(FRONT_STOP_LIMIT, self.serving).await;
        self.dispatching.abort();
        self.cell.stop().await;
    }
}
