//! Copies etcd's keys or Consul's.

use bramah_etcd::escape;
use bramah_server::internal::{Principal, State, stores};
use futures_util::{StreamExt, stream};

use super::guards::{Renaming, restore_consul_acls, restore_quotas};
use super::tally::{Copied, Tally};
use super::{AT_ONCE, Origin, not_in_backup};
use crate::cli::{CpArgs, Shared};
use crate::command::helpers::stores::{Key, Keys, Store, key};
use crate::output::Failure;

struct Copier<'a> {
    to: &'a Keys,
    renaming: Renaming<'a>,
    args: &'a CpArgs,
}

pub(super) async fn copy(
    origin: &Origin,
    shared: &Shared,
    to: &Keys,
    args: &CpArgs,
    tally: &mut Tally,
) -> Result<(), Failure> {
    let store = args.flags.store();
    let source = key(store, &args.source)?;
    let target = key(store, &args.target)?;
    let copier = Copier { to, renaming: Renaming { source: &source, target: &target }, args };
    let from = match origin {
        Origin::Backup(backup) => return copier.restore(backup.state(), shared, tally).await,
        Origin::Cell(cell) => {
            Keys::connect(cell, store, &args.flags.user).await?.expect("the target has keys")
        }
    };
    match args.recursive {
        true => from.read_all(&source, async |page, total| copier.copy_all(page, total, tally).await).await?,
        false => copier.copy_all(Vec::from_iter(from.get(source.clone()).await?), 1, tally).await?,
    }
    if tally.is_empty() {
        Err(Failure::not_found(format!("no key matches {}", escape::key(&source))))
    } else {
        Ok(())
    }
}

impl Copier<'_> {
    async fn restore(&self, state: &State, shared: &Shared, tally: &mut Tally) -> Result<(), Failure> {
        let Copier { renaming, args, .. } = self;
        let superuser = Principal::superuser();
        let backup = stores::open(args.flags.store(), state, &superuser, None)
            .map_err(|it| Failure::refused(it.message))?;
        let mut keys = Vec::new();
        let listed =
            backup.list(renaming.source, &mut |stores::Entry { name, value, flags, is_bound, .. }| {
                keys.push(Key {
                    name: name.into_owned().into(),
                    value: value.cloned().unwrap_or_default(),
                    flags,
                    is_bound,
                });
            });
        listed.map_err(|it| Failure::usage(it.message))?;
        if keys.is_empty() {
            return Err(not_in_backup(&format!("key that matches {}", escape::key(renaming.source))));
        }
        keys.retain(|key| args.recursive || key.name == renaming.source);
        if keys.is_empty() {
            return Err(Failure::usage(format!("{} is only a prefix", escape::key(renaming.source)))
                .with_next("add -r"));
        }
        if args.flags.store() == Store::Consul {
            restore_consul_acls(state, renaming, shared, args, tally).await?;
        }
        restore_quotas(&*backup, renaming, shared, args, tally).await?;
        let total = keys.len() as u64;
        self.copy_all(keys, total, tally).await
    }

    async fn copy_all(&self, keys: Vec<Key>, total: u64, tally: &mut Tally) -> Result<(), Failure> {
        tally.bar.set_length(total);
        let renamed =
            keys.into_iter().filter_map(|key| Some(Key { name: self.renaming.of(&key.name)?.into(), ..key }));
        let mut copies = stream::iter(renamed)
            .map(async |key| (escape::key(&key.name), self.copy_one(key).await))
            .buffered(AT_ONCE);
        while let Some((name, copied)) = copies.next().await {
            tally.add(copied?, name);
        }
        Ok(())
    }

    async fn copy_one(&self, key: Key) -> Result<Copied, Failure> {
        let CpArgs { no_clobber, dry_run, .. } = *self.args;
        if key.is_bound {
            return Ok(Copied::Skipped);
        }
        let copied = match self.to.get(key.name.clone()).await? {
            Some(present) if no_clobber || (&present.value, present.flags) == (&key.value, key.flags) => {
                return Ok(Copied::Unchanged);
            }
            // An old value must not take a lock from its present holder.
            Some(present) if present.is_bound && self.args.from_backup.is_some() => {
                return Ok(Copied::Skipped);
            }
            Some(_) => Copied::Overwritten,
            None => Copied::Created,
        };
        Ok(if dry_run || self.to.put(key, no_clobber).await? { copied } else { Copied::Unchanged })
    }
}
