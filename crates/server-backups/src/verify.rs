//! Checks a whole history: each backup, carried through the archive, must give the state of the next one.

use bramah_cell::backup::{Backup, Replay, Until};

use crate::catalog::StoredHistory;
use crate::name::StoredBackup;

/// The result of [`StoredHistory::verify`].
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Verified {
    /// How many backups were read completely.
    pub backups: u64,
    /// How many of them match the digest obtained by replaying the archive from an earlier backup.
    pub digests_compared: u64,
    /// How many log entries were applied.
    pub entries: u64,
    /// Descriptions of everything that is missing, damaged or inconsistent.
    pub problems: Vec<String>,
    /// The latest state that could be rebuilt.
    pub latest: Option<Backup>,
}

impl StoredHistory {
    /// Verifies everything that is needed to restore any point in time since `since_ms`. Continues after a problem.
    pub async fn verify(&self, since_ms: u64) -> Verified {
        let verified = self.verify_as_listed(since_ms).await;
        if verified.problems.is_empty() {
            return verified;
        }
        // The cell may have removed its oldest backups meanwhile, with their part of the archive.
        let is_pruned = |now: &StoredHistory| {
            now.backups[0].shares_history_with(&self.backups[0])
                && now.backups[0].time_ms > self.backups[0].time_ms
        };
        match self.target.histories().await.ok().and_then(|all| all.into_iter().find(is_pruned)) {
            Some(now) => {
                drop(verified);
                now.verify_as_listed(since_ms).await
            }
            None => verified,
        }
    }

    async fn verify_as_listed(&self, since_ms: u64) -> Verified {
        let mut verified = Verified::default();
        for stored in self.backups_since(since_ms) {
            let mut expected = None;
            if let Some((earlier, index)) = verified.latest.take().zip(stored.index) {
                expected = self.carry(earlier, Until::Entry(index), &mut verified).await;
            }
            let digest = expected.as_ref().map(|backup| backup.state().digest_without_secrets());
            verified.latest = match self.read(stored).await {
                Ok(backup) => {
                    verified.backups += 1;
                    verified.digests_compared += u64::from(digest.is_some());
                    if digest.is_some_and(|digest| digest != backup.state().digest_without_secrets()) {
                        verified.problems.push(format!(
                            "replaying the archive gives a different state from the one in {}",
                            stored.name
                        ));
                    }
                    Some(backup)
                }
                Err(error) => {
                    verified.problems.push(format!("{}: {error}", stored.name));
                    expected
                }
            };
        }
        if let Some(newest) = verified.latest.take() {
            verified.latest = self.carry(newest.clone(), Until::End, &mut verified).await.or(Some(newest));
        }
        verified
    }

    /// The last backup from before a time, and all later ones.
    pub(crate) fn backups_since(&self, since_ms: u64) -> &[StoredBackup] {
        &self.backups[self.backups.iter().rposition(|backup| backup.time_ms < since_ms).unwrap_or(0)..]
    }

    async fn carry(&self, backup: Backup, until: Until, verified: &mut Verified) -> Option<Backup> {
        let from = backup.header().index;
        let mut replay = Replay::new(backup, until);
        let replayed = self.replay(&mut replay, until, |_| {}).await;
        verified.entries += replay.index() - from;
        replayed
            .map_err(|error| verified.problems.push(error.to_string()))
            .ok()
            .map(|()| replay.into_backup())
    }
}
