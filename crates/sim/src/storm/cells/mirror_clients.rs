//! The clients that change the sources of mirrors, and read their writes from the copies.

use bramah_checkers::check::keyspace::{Request, Step};
use bramah_client::{Client, Error, Guard, Route, TxnOp};
use bramah_etcd::keyspace::KeyRange;
use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::mirrored::{COPY, MirrorRecords, SOURCE, STEP, changes_after, contents, parse_step};
use super::{is_transient, pause, persist};
use crate::storm::application::Application;
use crate::storm::keyspace::Connection;

/// Takes steps in the tree of its cell until the end.
pub(super) async fn write_tree(application: Application) {
    let mut random = StdRng::seed_from_u64(application.seed);
    let client = application.connect(Route::Any, &mut random).await;
    let path = format!("{SOURCE}{STEP}");
    while pause(&application, &mut random).await {
        let (step, guard) = match client.get(&*path).await {
            Ok(file) => (parse_step(&file.contents), Guard::generation(&*path, file.stat.content_generation)),
            Err(Error::NotFound { .. }) => (0, Guard::absent(&*path)),
            Err(_) => continue,
        };
        let old = contents(step, false);
        let mut operations = Vec::new();
        for (path, value) in changes_after(step, false) {
            let was_directory = old.get(&path[SOURCE.len()..]).map(Bytes::is_empty);
            if was_directory.is_some() && was_directory != value.as_ref().map(Bytes::is_empty) {
                operations.push(TxnOp::delete(&*path));
            }
            operations.extend(
                value.map(
                    |value| {
                        if value.is_empty() { TxnOp::mkdir(path) } else { TxnOp::set(path, value) }
                    },
                ),
            );
        }
        // The next read tells whether it was done.
        let written = client.txn().when([guard]).then(operations).commit().await;
        if let Some(error) = written.err().filter(|error| !is_transient(error)) {
            return application.watch.report(format!("the source cannot go beyond step {step}: {error:?}"));
        }
    }
}

/// Takes steps in the keyspace of its cell until the end. Compactions take the history from a mirror that lags.
pub(super) async fn write_keys(application: Application) {
    let mut random = StdRng::seed_from_u64(application.seed);
    let mut connection = Connection::new(&application, 0);
    while pause(&application, &mut random).await {
        let Some((revision, step)) = read_step_key(&mut connection, SOURCE).await else { continue };
        let then = changes_after(step, true).into_iter().map(|(key, value)| match value {
            Some(_) => Step::Put { key: key.into(), value, lease: 0 },
            None => Step::Delete(KeyRange::key(key.into())),
        });
        let guard = Some((format!("{SOURCE}{STEP}").into(), revision));
        let written = connection.call(Request { guard, then: then.collect(), ..Request::default() }).await;
        if let Some(reply) = written.ok().filter(|_| random.random_ratio(1, 8)) {
            let _ = connection.compact(reply.revision).await;
        }
    }
}

/// The revision and the number of the step under a prefix. `None` if the cell does not answer.
async fn read_step_key(connection: &mut Connection, prefix: &str) -> Option<(i64, u64)> {
    let then = vec![Step::Read(KeyRange::key(format!("{prefix}{STEP}").into()), 0)];
    let reply = connection.call(Request { then, ..Request::default() }).await.ok()?;
    Some(reply.found[0].first().map_or((0, 0), |found| (found.mod_revision, parse_step(&found.value))))
}

async fn read_step_file(client: &Client) -> Option<u64> {
    match client.get(format!("{COPY}{STEP}")).await {
        Ok(file) => Some(parse_step(&file.contents)),
        Err(error) => matches!(error, Error::NotFound { .. }).then_some(0),
    }
}

/// Adds the mirror while its source changes. Then waits for the latest step again and again, and reads it through
/// another replica.
pub(super) async fn add_and_read(application: Application, mirror: MirrorRecords) {
    let mut random = StdRng::seed_from_u64(application.seed);
    let waiter = application.connect(Route::Fixed(0), &mut random).await;
    let reader = application.connect(Route::Fixed(1), &mut random).await;
    let mut connection = Connection::new(&application, 1);
    for _ in 0..random.random_range(0..20) {
        pause(&application, &mut random).await;
    }
    let source = mirror.scope(SOURCE);
    let copy = mirror.scope(COPY);
    if let Err(error) = persist(|| waiter.add_mirror(mirror.source, &source, &copy)).await {
        return application.watch.report(format!("{copy} cannot be added as a mirror: {error}"));
    }
    while pause(&application, &mut random).await {
        let (revision, step) = mirror.newest_step();
        if waiter.wait_for_mirror(&copy, revision).await.is_err() {
            continue;
        }
        let found = match mirror.of_keys {
            true => read_step_key(&mut connection, COPY).await.map(|(_, step)| step),
            false => read_step_file(&reader).await,
        };
        if let Some(found) = found.filter(|found| *found < step) {
            application
                .watch
                .report(format!("a client waited for step {step} of {copy}, and then read {found}"));
        }
    }
}

/// Promotes the mirror while its source changes. From then on, the copy must stay at the revision that was reported.
pub(super) async fn promote(application: Application, mirror: MirrorRecords) {
    let mut random = StdRng::seed_from_u64(application.seed);
    let client = application.connect(Route::Any, &mut random).await;
    let copy = mirror.scope(COPY);
    let first = mirror.sample_count();
    match persist(|| client.promote_mirror(&copy)).await {
        Ok(promotion) => mirror.note_promotion(first, promotion.mirror.revision),
        Err(error) => application.watch.report(format!("{copy} cannot be promoted: {error}")),
    }
    tokio::time::sleep(application.think * 2).await;
}
