//! Finds data that a restore has made writable again, although a switch gave it to another cell (guarantee I-5).

use bramah_wire::mirrors::change_request::Verb;
use bramah_wire::mirrors::{ChangeRequest, EndedMirror, MirrorList};
use futures_util::future::join_all;
use serde::Serialize;

use super::client::Client;
use super::mirrors::{Mirrored, change};
use crate::error::Error;

/// A switch that another cell remembers and this one does not. A promotion counts too if this cell was lost then, or is [fenced](Client::is_fenced).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct UndoneSwitch {
    /// The data in this cell.
    pub target: Mirrored,
    /// The cell that has taken it over.
    pub cell: String,
    /// The data in that cell.
    pub source: Mirrored,
}

impl Client {
    /// Asks the listed cells what they have taken over from this one, and returns what this cell has forgotten. The second list has
    /// the cells that could not tell, with the reasons. The client must be allowed to change the members in both cells.
    ///
    /// # Errors
    /// If this cell does not answer.
    pub async fn undone_switches(&self) -> Result<(Vec<UndoneSwitch>, Vec<(String, Error)>), Error> {
        let map = self.cell_map().await?;
        let ask = async |cell: &str| match self.client_of(cell).await?.list_mirrors(&map.name).await? {
            MirrorList { has_taken_over: true, ended: None, .. } => Err(Error::PermissionDenied {
                message: "only its administrators may see what it has taken over".into(),
            }),
            list => Ok(list),
        };
        let answers = join_all(map.cells.iter().map(|cell| ask(&cell.name))).await;
        // Last, so that it has every switch that the others know of.
        let own = self.list_mirrors("").await?;
        let mut undone = Vec::new();
        let mut silent = Vec::new();
        for cell in own.unlisted_holders {
            let message = format!(
                "it has had a mirror or a mount of this cell; add it with `bramah cell add {cell} ADDRESSES`"
            );
            silent.push((cell, Error::NotFound { message }));
        }
        let Some(own_ended) = own.ended else { return Ok((undone, silent)) };
        let mirrors = Vec::from_iter(own.mirrors.into_iter().map(|mirror| {
            let source = mirror.source.unwrap_or_default();
            (Mirrored::from_wire(mirror.target), source.cell, Mirrored::from_wire(source.scope))
        }));
        let ends = Vec::from_iter(
            own_ended.mirrors.into_iter().map(|end| (Mirrored::from_wire(end.target), end.revision)),
        );
        for (cell, answer) in map.cells.into_iter().map(|cell| cell.name).zip(answers) {
            let ended = answer.map(|list| list.ended).unwrap_or_else(|error| {
                silent.push((cell.clone(), error));
                None
            });
            for EndedMirror { target, source, revision, switched, promoted, gone } in
                ended.unwrap_or_default().mirrors
            {
                let counts = switched || promoted && (own.fenced || own.rivals.contains(&cell));
                let Some(here) = source.filter(|source| counts && source.cell == map.name) else {
                    continue;
                };
                let here = Mirrored::from_wire(here.scope);
                let there = Mirrored::from_wire(target);
                // A mirror of a part shows that this cell knows of the take-over only if it follows the data that was taken over.
                let is_mirrored = mirrors.iter().any(|(copy, source_cell, original)| {
                    copy.contains(&here)
                        || (copy.overlaps(&here) && *source_cell == cell && original.overlaps(&there))
                });
                let was_taken_back =
                    ends.iter().any(|(scope, since)| scope.overlaps(&here) && *since >= revision);
                if is_mirrored || was_taken_back {
                    continue;
                }
                if gone && own.fenced {
                    let message = format!("it took over {here}, and has since deleted that or passed it on");
                    silent.push((cell.clone(), Error::NotFound { message }));
                }
                // An empty prefix may just have no keys at the moment.
                if !gone || matches!(here, Mirrored::Keys(_)) {
                    undone.push(UndoneSwitch { target: here, cell: cell.clone(), source: there });
                }
            }
        }
        Ok((undone, silent))
    }

    /// Whether this cell was restored, and is read-only because it does not know yet what other cells have taken over.
    ///
    /// # Errors
    /// If this cell does not answer.
    pub async fn is_fenced(&self) -> Result<bool, Error> {
        Ok(self.list_mirrors("").await?.fenced)
    }

    /// Lets such a cell accept changes, and stops waiting for cells that are gone. First [redo its switches](Client::redo_switch) and [reopen its mounts](Client::reopen_mounts).
    ///
    /// # Errors
    /// [`Error::PermissionDenied`] unless the client may change the ACL of `/`.
    pub async fn lift_fence(&self) -> Result<(), Error> {
        self.send_change(ChangeRequest { verb: Verb::LiftFence.into(), ..Default::default() }).await.map(drop)
    }

    /// Shortens a longer lock-delay of etcd's locks to two minutes. Make sure that the former holders have stopped.
    ///
    /// # Errors
    /// As [`Client::lift_fence`].
    pub async fn forget_leases(&self) -> Result<(), Error> {
        self.send_change(ChangeRequest { verb: Verb::ForgetLeases.into(), ..Default::default() })
            .await
            .map(drop)
    }

    /// Makes the data read-only again. It stays as it is, in a paused mirror. If there is no data, the mirror
    /// begins to copy.
    ///
    /// # Errors
    /// As [`Client::add_mirror`].
    pub async fn redo_switch(
        &self,
        UndoneSwitch { target, cell, source }: &UndoneSwitch,
    ) -> Result<(), Error> {
        match self.add_mirror(cell, source, target).await {
            Err(Error::InvalidArgument { .. } | Error::QuotaExceeded { .. }) => {
                self.send_change(change(Verb::Rejoin, target, Some((cell, source)))).await.map(drop)
            }
            added => added.map(drop),
        }
    }
}
