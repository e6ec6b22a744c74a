//! The setting `restore.from`: the members of a cell begin with a backup instead of an empty state.

use bramah_server::backup::utc_text;
use bramah_server::internal::roll_call;
use bramah_server::recovery::{self, RestorePart, Restored};
use bramah_server::{ServerConfig, ServerOptions};

use super::source::Source;
use crate::output::Failure;
use crate::settings::backups::RestoreSettings;

/// Log filters and programs that read the log know this name.
const LOG_TARGET: &str = "bramah::command::snapshot::at_start";

/// Fills the data folder, or changes `config` so that the replica is repaired from the one that did.
pub(crate) async fn restore_at_start(
    settings: RestoreSettings,
    config: &mut ServerConfig,
    options: &ServerOptions,
) -> Result<(), Failure> {
    // With this setting, no replica ever founds an empty cell.
    config.bootstrap = false;
    if recovery::has_data(&config.data).await? {
        tracing::warn!(target: LOG_TARGET,
            "`restore.from` is ignored, because this replica has data; remove the setting after a restore"
        );
        return Ok(());
    }
    if settings.is_until_relative {
        let until = settings.until;
        tracing::warn!(target: LOG_TARGET,
            "`restore.until` counts from each start of this replica, and now means {until}; set it to an absolute time"
        );
    }
    let source = Source(settings.from, settings.credentials_file);
    // Wrong keys show before the wait.
    source.as_folder()?;
    let called =
        roll_call(config, options, source.end_of_folder(&config.cell).await.unwrap_or_default()).await?;
    if called.part != RestorePart::Restore {
        let others = config.members.iter().filter(|(id, _)| *id != config.replica);
        config.join = others.map(|(_, member)| member.peer_address.clone()).collect();
        config.replace = true;
        return Ok(());
    }
    if let Some((replica, latest)) = called.ends.into_iter().max_by_key(|(_, end)| *end)
        && let Some(own) = source.end_of_folder(&config.cell).await
        && own < latest
    {
        let why = format!(
            "the backups in {} end at {}, but replica {replica} has later ones, until {}",
            source.0,
            utc_text(own.time_ms),
            utc_text(latest.time_ms)
        );
        return Err(Failure::usage(why)
            .with_next("copy the backups of all hosts into this folder, and start this replica again"));
    }
    tracing::info!(target: LOG_TARGET, from = %source.0, until = %settings.until, "no member has data: restoring");
    let found = source.find(settings.history, settings.until).await?;
    for reason in &found.passed_over {
        tracing::warn!(target: LOG_TARGET, "a newer backup cannot be used: {reason}");
    }
    let header = found.backup.header().clone();
    let resume = super::resume_note(&found.backup);
    let member =
        config.members.iter().find(|(id, _)| *id == config.replica).map(|(_, member)| member.clone());
    let into =
        Restored { cell: config.cell.clone(), replica: config.replica, member: member.unwrap_or_default() };
    recovery::restore_with_lock_delay(found.backup, into, &config.data, settings.lock_delay).await?;
    config.replace = false;
    tracing::warn!(target: LOG_TARGET,
        time = utc_text(header.time_ms),
        revision = header.revision,
        nodes = header.nodes,
        keys = header.keys,
        keyspace_revision = header.keyspace_revision,
        "restored the cell; the other members join it now{}{resume}",
        super::lock_delay_note(settings.lock_delay)
    );
    Ok(())
}
