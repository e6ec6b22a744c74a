//! Restores what protects and limits keys, before the keys themselves return: their directories in `/consul`, and their quotas.
//! etcd's users and roles are not restored.

use bramah_etcd::escape;
use bramah_server::Path;
use bramah_server::internal::stores::{Inventory, Part};
use bramah_server::internal::{Kind, State, consul};

use super::nodes::Copier;
use super::originals::{Originals, child, visit_below};
use super::tally::{Copied, Tally};
use crate::cli::{CpArgs, Shared};
use crate::command::helpers::connect::with_client;
use crate::command::helpers::stores::Api;
use crate::output::Failure;

/// The prefix that is copied, and that of the copy.
pub(super) struct Renaming<'a> {
    pub(super) source: &'a [u8],
    pub(super) target: &'a [u8],
}

impl Renaming<'_> {
    /// `None` if the name is not copied.
    pub(super) fn of(&self, name: &[u8]) -> Option<Vec<u8>> {
        Some([self.target, name.strip_prefix(self.source)?].concat())
    }
}

pub(super) async fn restore_quotas(
    backup: &dyn Inventory,
    renaming: &Renaming<'_>,
    shared: &Shared,
    args: &CpArgs,
    tally: &mut Tally,
) -> Result<(), Failure> {
    let renamed =
        |quota: Part| Some(Part { name: escape::key(&renaming.of(&backup.prefix(&quota.name))?), ..quota });
    let wanted = Vec::from_iter(backup.quotas().into_iter().filter_map(renamed));
    if wanted.is_empty() || !args.recursive {
        return Ok(());
    }
    let api = Api::connect(shared, &args.flags.user).await?;
    let present = api.quotas(args.flags.store()).await?;
    for quota in wanted {
        let stays = |it: &Part| {
            args.no_clobber || (it.max_entries, it.max_bytes) == (quota.max_entries, quota.max_bytes)
        };
        if !present.iter().any(|it| it.name == quota.name && stays(it)) {
            if !args.dry_run {
                api.set_quota(args.flags.store(), &quota).await?;
            }
            tally.list("set the quota of", quota.name);
        }
    }
    Ok(())
}

/// Only missing directories return, so no right that was taken since is given back.
pub(super) async fn restore_consul_acls(
    state: &State,
    renaming: &Renaming<'_>,
    shared: &Shared,
    args: &CpArgs,
    tally: &mut Tally,
) -> Result<(), Failure> {
    let mut directories = Vec::new();
    visit_below(state, &Path::parse(consul::ROOT).expect("it is a path"), |(path, node)| {
        let inherited = path.parent().and_then(|parent| state.node(&parent)).map(|parent| &parent.acl);
        if !matches!(node.kind, Kind::Directory { .. }) || inherited == Some(&node.acl) {
            return;
        }
        let prefix = format!("{}/", consul::folder_of(path).unwrap_or_default()).into_bytes();
        let encloses =
            renaming.source == renaming.target && [renaming.source, b"/"].concat().starts_with(&prefix);
        let renamed = if encloses { Some(prefix) } else { renaming.of(&prefix).filter(|_| args.recursive) };
        let target = renamed.map(|prefix| child(consul::ROOT, &String::from_utf8_lossy(&prefix)));
        directories
            .extend(target.map(|target| (path.as_str().to_owned(), target.trim_end_matches('/').to_owned())));
    });
    if directories.is_empty() {
        return Ok(());
    }
    let restoring = with_client(shared, async |to| {
        let copier = Copier { from: Originals::Backup(state), to, no_clobber: true, dry_run: args.dry_run };
        for (source, target) in directories {
            if copier.copy_alone(&copier.from.find(&source).await?, &target).await? == Copied::Created {
                tally.list("set the ACLs of", target);
            }
        }
        Ok(())
    });
    restoring.await
}
