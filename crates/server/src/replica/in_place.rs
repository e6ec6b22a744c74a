//! A replica without its own threads, for simulations: it runs on the runtime that starts it, with simulated
//! time, disks and connections, but with the code that serves users.

use std::sync::Arc;

use bramah_cell::spans::SpanRecorder;
use bramah_cell::{Cell, StartError, World};
use bramah_server_backups::{self as backups, BackupSchedule};
use bramah_server_front::observer::Observer;
use bramah_server_front::reports::warnings::Warnings;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::STOP_LIMIT;
use super::config::{ServerConfig, cell_config};
use super::services::Services;
use crate::options::ServerOptions;

/// A replica that runs on the caller's runtime. It stops when that runtime ends, or when [`InPlace::stop`] is called.
pub struct InPlace {
    cell: Cell,
    stop: oneshot::Sender<()>,
    serving: JoinHandle<()>,
    backups: Option<JoinHandle<()>>,
}

impl std::fmt::Debug for InPlace {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "replica {}", self.cell.replica())
    }
}

/// Like [`InPlace::start_with_backups`], with a port for Consul's API.
pub fn start_with_consul(
    config: ServerConfig,
    world: World,
    schedule: Option<BackupSchedule>,
    consul_listen: String,
) -> BoxFuture<'static, Result<InPlace, StartError>> {
    Box::pin(InPlace::start_tasks(config, world, schedule, Some(consul_listen)))
}

impl InPlace {
    /// Starts the replica and then its front end.
    ///
    /// # Errors
    /// See [`crate::Server::start`].
    pub async fn start(config: ServerConfig, world: World) -> Result<InPlace, StartError> {
        Self::start_with_backups(config, world, None).await
    }

    /// Like [`InPlace::start`], with scheduled backups. Every target except a [`BackupStore`](crate::BackupStore) needs
    /// a thread.
    ///
    /// # Errors
    /// See [`crate::Server::start`].
    pub async fn start_with_backups(
        config: ServerConfig,
        world: World,
        schedule: Option<BackupSchedule>,
    ) -> Result<InPlace, StartError> {
        Self::starting(config, world, schedule).await
    }

    /// Boxed, so that only this crate compiles the replica.
    fn starting(
        config: ServerConfig,
        world: World,
        schedule: Option<BackupSchedule>,
    ) -> BoxFuture<'static, Result<InPlace, StartError>> {
        Box::pin(Self::start_tasks(config, world, schedule, None))
    }

    async fn start_tasks(
        config: ServerConfig,
        world: World,
        schedule: Option<BackupSchedule>,
        consul_listen: Option<String>,
    ) -> Result<InPlace, StartError> {
        let transport = Arc::clone(&world.transport);
        let mut options = ServerOptions::on_any_machine();
        let clock = world.clock.clone();
        options.consul.listen = consul_listen;
        let observer = Observer::new(None, SpanRecorder::default(), clock.clone());
        let mut services = Services::new(&config, &options, observer, clock.clone())?;
        // Nobody else reaches simulated connections.
        services.sources.warnings = Warnings::default();
        services.disk = Arc::clone(&world.disk);
        // For mirrors.
        services.dialer.transport = Arc::clone(&transport);
        services.dialer.fence_password = Some("simulated");
        let cell = Cell::start(cell_config(&config), world).await?;
        let listeners = services.open_ports(transport.as_ref(), &config.clients_listen).await?;
        let reports = services.sources.backups.clone();
        let backups =
            schedule.map(|schedule| tokio::spawn(backups::follow(cell.clone(), schedule, reports, clock)));
        let (stop, stopped) = oneshot::channel();
        let serving = tokio::spawn(services.serve(cell.clone(), listeners, stopped.map(drop).boxed()));
        Ok(InPlace { cell, stop, serving, backups })
    }

    /// The cell interface.
    pub fn cell(&self) -> &Cell {
        &self.cell
    }

    /// Finishes requests in progress, transfers leadership, and stops (guarantee G-12).
    pub async fn stop(self) {
        self.cell.hand_over().await;
        self.backups.inspect(JoinHandle::abort);
        drop(self.stop);
        let _ = tokio::time::timeout(STOP_LIMIT, self.serving).await;
        self.cell.stop().await;
    }
}
