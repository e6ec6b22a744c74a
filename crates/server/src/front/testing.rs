//! A front for the tests of its parts.

use std::path::Path;
use std::sync::Arc;

use bramah_cell::disk::RealDisk;
use bramah_cell::spans::SpanRecorder;
use bramah_cell::{Cell, CellConfig, Member, Tuning, WallClock, World};
use bramah_wire::transport::Tcp;
use tokio::sync::watch;

use super::authenticator::Authenticator;
use super::calls::Front;
use super::observer::Observer;
use super::status::StatusSources;
use crate::revocation::RevokedTokens;
use crate::token_keys::TokenKeys;

/// A cell of one replica, which leads.
pub(crate) async fn alone(folder: &Path) -> Cell {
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

pub(crate) fn front(cell: Cell) -> Arc<Front> {
    let clock = WallClock::system();
    let authenticator =
        Authenticator::new(Arc::new(TokenKeys::of(None)), RevokedTokens::new(|| None), false, clock.clone());
    let observer = Observer::new(None, SpanRecorder::default(), clock.clone());
    let sources =
        StatusSources { warnings: Default::default(), clock, process: 0, backups: Default::default() };
    Arc::new(Front::new(cell, authenticator, observer, sources, watch::channel(false).1))
}
