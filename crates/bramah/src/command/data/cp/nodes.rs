//! Copies nodes of the tree. A node gets its ACL names together with its contents, so these are never open to others, and an
//! interruption leaves no half-made node that `--no-clobber` would keep. A directory gets its quota before its children.

use bramah_client::{AclNames, Client, Error, Guard, Kind, QuotaLimits, Stat, TxnOp};
use bramah_server::REVOKED_TOKENS;
use futures_util::{StreamExt, stream};

use super::originals::{Contents, Original, Originals, child, unless_missing};
use super::tally::{Copied, Tally};
use super::{AT_ONCE, Origin};
use crate::cli::{CpArgs, Shared};
use crate::command::helpers::connect::with_client;
use crate::command::helpers::stores::{node, note_consul_directory};
use crate::output::Failure;

/// From a backup, these would give back rights that were taken since.
const ONLY_IF_NAMED: [&str; 2] = ["/acl", REVOKED_TOKENS];

const REGISTRATIONS: &str =
    "left out what was registered through Consul's API; its owners must register it again";

pub(super) async fn copy(
    origin: &Origin,
    shared: &Shared,
    args: &CpArgs,
    tally: &mut Tally,
) -> Result<(), Failure> {
    let source = node(&args.source)?;
    let target = node(&args.target)?;
    note_consul_directory(shared, &source);
    let mut copy_from = async |from: Originals<'_>| {
        let copying = with_client(shared, async |to| {
            let copier = Copier { from, to, no_clobber: args.no_clobber, dry_run: args.dry_run };
            copier.copy_top(&source, &target, args.recursive, tally).await
        });
        copying.await
    };
    match origin {
        Origin::Cell(cell) => with_client(cell, async |from| copy_from(Originals::Cell(from)).await).await,
        Origin::Backup(backup) => copy_from(Originals::Backup(backup.state())).await,
    }
}

#[derive(Clone, Copy)]
pub(super) struct Copier<'a> {
    pub(super) from: Originals<'a>,
    pub(super) to: &'a Client,
    pub(super) no_clobber: bool,
    pub(super) dry_run: bool,
}

/// The directories above a node, from the root on.
fn ancestors(path: &str) -> impl DoubleEndedIterator<Item = &str> {
    path.match_indices('/').map(|(at, _)| &path[..at.max(1)])
}

impl Copier<'_> {
    async fn copy_top(
        self,
        source: &str,
        target: &str,
        recursive: bool,
        tally: &mut Tally,
    ) -> Result<(), Failure> {
        let top = self.from.find(source).await?;
        if top.kind == Kind::Directory && !recursive {
            return Err(Failure::usage(format!("{source} is a directory")).with_next("add -r"));
        }
        match self.from {
            Originals::Cell(from)
                if full_name(self.to, target).await.starts_with(&full_name(from, source).await) =>
            {
                return Err(Failure::usage(format!(
                    "{target} is within {source}, so the copy would never end"
                )));
            }
            Originals::Backup(_) if source == target => self.restore_ancestors(&top.path, tally).await?,
            _ => {}
        }
        tally.bar.inc_length(1);
        let copied = if self.leaves_out_registration(&top, tally) {
            Copied::Skipped
        } else {
            self.copy_alone(&top, target).await?
        };
        tally.add(copied, target.to_owned());
        let mut waiting =
            Vec::from_iter((top.kind == Kind::Directory && !top.is_bound).then(|| (top, target.to_owned())));
        while let Some((directory, target)) = waiting.pop() {
            self.copy_quota(&directory, &target, tally).await?;
            self.copy_children(&directory.path, &target, &mut waiting, tally).await?;
        }
        Ok(())
    }

    /// The missing directories above a node return with their own ACL names and quotas.
    async fn restore_ancestors(self, path: &str, tally: &mut Tally) -> Result<(), Failure> {
        let Ok((nearest, _)) = self.nearest(path).await else { return Ok(()) };
        for missing in ancestors(path).filter(|it| it.len() > nearest.len()) {
            let directory = self.from.find(missing).await?;
            tally.bar.inc_length(1);
            tally.add(self.copy_alone(&directory, missing).await?, missing.to_owned());
            self.copy_quota(&directory, missing, tally).await?;
        }
        Ok(())
    }

    /// The node of the target, or else the nearest directory above it, whose ACL names a new node would inherit.
    async fn nearest(self, path: &str) -> Result<(&str, AclNames), Error> {
        for candidate in std::iter::once(path).chain(ancestors(path).rev()) {
            if let Some(stat) = unless_missing(self.to.stat(candidate).await)? {
                return Ok((candidate, stat.acl));
            }
        }
        Ok(("/", AclNames::default()))
    }

    fn leaves_out_registration(self, original: &Original, tally: &mut Tally) -> bool {
        if original.is_registration && !tally.notes.iter().any(|note| note == REGISTRATIONS) {
            tally.notes.push(REGISTRATIONS.to_owned());
        }
        original.is_registration
    }

    async fn copy_quota(self, directory: &Original, target: &str, tally: &mut Tally) -> Result<(), Error> {
        if directory.quota == QuotaLimits::default() {
            return Ok(());
        }
        let present =
            unless_missing(self.to.quota(target).await)?.map(|quota| quota.limits).unwrap_or_default();
        if present == QuotaLimits::default() || (present != directory.quota && !self.no_clobber) {
            if !self.dry_run {
                self.to.set_quota(target, directory.quota).await?;
            }
            tally.list("set the quota of", target.to_owned());
        }
        Ok(())
    }

    /// Adds the directories among them to `waiting`.
    async fn copy_children(
        self,
        source: &str,
        target: &str,
        waiting: &mut Vec<(Original, String)>,
        tally: &mut Tally,
    ) -> Result<(), Error> {
        let mut after = String::new();
        loop {
            let (mut page, more) = self.from.page(source, &after).await?;
            let Some(last) = page.last() else { return Ok(()) };
            after = last.name().to_owned();
            let (_, inherited) = self.nearest(target).await?;
            let is_unnamed = |it: &mut Original| {
                matches!(self.from, Originals::Backup(_)) && ONLY_IF_NAMED.contains(&&*it.path)
            };
            tally.notes.extend(
                page.extract_if(.., is_unnamed)
                    .map(|it| format!("left out {}, which is copied only if you name it", it.path)),
            );
            page.retain(|original| !self.leaves_out_registration(original, tally));
            tally.bar.inc_length(page.len() as u64);
            let copy = async |original: Original| {
                let target = child(target, original.name());
                (self.copy_one(&original, &target, &inherited).await, original, target)
            };
            let mut copies = stream::iter(page).map(copy).buffered(AT_ONCE);
            while let Some((copied, original, target)) = copies.next().await {
                tally.add(copied?, target.clone());
                waiting.extend(
                    (original.kind == Kind::Directory && !original.is_bound).then_some((original, target)),
                );
            }
            if !more {
                return Ok(());
            }
        }
    }

    /// Copies a node without its children.
    pub(super) async fn copy_alone(self, original: &Original, target: &str) -> Result<Copied, Error> {
        let (_, inherited) = self.nearest(target).await?;
        self.copy_one(original, target, &inherited).await
    }

    async fn copy_one(
        self,
        original: &Original,
        target: &str,
        inherited: &AclNames,
    ) -> Result<Copied, Error> {
        if original.is_bound {
            return Ok(Copied::Skipped);
        }
        let present = unless_missing(self.to.stat(target).await)?;
        if present.is_some() && self.no_clobber {
            return Ok(Copied::Unchanged);
        }
        // Setting names needs a right of its own, so equal ones are left alone.
        let names =
            original.acl.clone().filter(|names| names != present.as_ref().map_or(inherited, |it| &it.acl));
        let mut steps = Vec::new();
        let is_equal = |it: &Stat| {
            it.kind != Kind::Counter
                && (it.kind, (it.length, it.checksum)) == (original.kind, original.fingerprint)
        };
        if !present.as_ref().is_some_and(is_equal) {
            match self.from.read(original).await? {
                None => return Ok(Copied::Skipped),
                Some(Contents::Directory) => steps.push(TxnOp::mkdir_all(target)),
                Some(Contents::File(contents)) => steps.push(TxnOp::set_with_parents(target, contents)),
                Some(Contents::Counter(value))
                    if present.is_some() && self.to.counter(target).get().await? == value => {}
                Some(Contents::Counter(value)) => steps.push(TxnOp::set_counter(target, value)),
            }
        }
        steps.extend(names.map(|names| TxnOp::set_acl(target, names)));
        let guards = self.no_clobber.then(|| Guard::absent(target));
        let has_changed = !steps.is_empty()
            && (self.dry_run || self.to.txn().when(guards).then(steps).commit().await?.held);
        Ok(match present {
            _ if !has_changed => Copied::Unchanged,
            Some(_) => Copied::Overwritten,
            None => Copied::Created,
        })
    }
}

/// A name that is the same for all clients, and ends with a slash.
async fn full_name(client: &Client, path: &str) -> String {
    let own = client.cell_map().await.unwrap_or_default();
    let (cell, path) = match path.strip_prefix("/ls/") {
        Some(rest) => rest.split_once('/').unwrap_or((rest, "")),
        None => ("local", &path[1..]),
    };
    let history =
        own.cells.iter().find(|known| known.name == cell).map_or(own.history, |known| known.history);
    child(&format!("{history}/{path}"), "")
}
