//! A front for the tests of its parts.

use std::path::Path;
use std::sync::Arc;

use bramah_cell::disk::RealDisk;
use bramah_cell::spans::SpanRecorder;
use bramah_cell::{Cell, CellConfig, Member, Tuning, WallClock, World};
use bramah_wire::transport::Tcp;
use tokio::sync::watch;

use crate::admission::Admission;
use crate::calls::Front;
use crate::calls::observer::Observer;
use crate::identity::authenticator::{Authenticator, Identity, Policy};
use crate::reports::status::StatusSources;
use crate::transport::connection::{Connection, Entrance};

/// A cell of one replica, which leads.
pub async fn alone(folder: &Path) -> Cell {
    let address = || "127.0.0.1:0".to_owned();
    let config = CellConfig {
        cell: "test".to_owned(),
        replica: 1,
        data: folder.join("data"),
        members: vec![(1, Member { peer_address: address(), client_address: address() })],
        bootstrap: true,
        replace: false,
        join: Vec::new(),
        peers_listen: address(),
        tuning: Tuning::default(),
    };
    let world = World { disk: Arc::new(RealDisk), transport: Arc::new(Tcp), clock: WallClock::system() };
    let cell = Cell::start(config, world).await.expect("a new cell starts");
    let mut leadership = cell.leadership();
    leadership.wait_for(|now| now.leader.is_some()).await.expect("the cell runs");
    cell
}

pub fn front(cell: Cell) -> Arc<Front> {
    let clock = WallClock::system();
    let authenticator = Authenticator::new(Policy::default(), |_| {}, clock.clone());
    let observer = Observer::new(None, SpanRecorder::default(), clock.clone());
    let (warnings, backups) = Default::default();
    let sources =
        StatusSources { warnings, clock, process: 0, backups, etcd_port: 0, settings: Arc::default() };
    Arc::new(Front::new(
        cell,
        authenticator,
        Admission::new(&[], None),
        observer,
        sources,
        watch::channel(false).1,
    ))
}

/// An anonymous connection from this port.
pub fn connection(port: u16) -> Connection {
    Connection {
        remote: ([127, 0, 0, 1], port).into(),
        certified: Ok(Identity::anonymous()),
        memory: Admission::new(&[], None).memory.share(),
        entrance: Entrance::Clients,
    }
}
