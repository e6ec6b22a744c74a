//! How long a write takes to show in a mirror, and whether the mirror ever shows a state that its source never had.
//!
//! Every write has unique contents, so the checksums in a listing of the mirror tell which writes it contains.

use std::collections::{BTreeMap, HashMap};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use bramah_client::{Client, Error, Mirrored};
use futures_util::{StreamExt, TryStreamExt, stream};
use serde_json::json;
use tokio::time::{sleep, sleep_until};
use twox_hash::XxHash3_64;

use super::cache::{histogram, quantiles};
use super::generator::Plan;
use crate::cli::{BenchArgs, Shared};
use crate::command::helpers::connect::plain_builder;
use crate::output::{Failure, Printer};

/// The directory, in both cells.
const DIRECTORY: &str = "/bench/mirrored";
const FILES: u32 = 64;
/// Writes per second, unless `--rate` says otherwise.
const RATE: u32 = 1_000;
/// The pause between two listings. It is part of the measured lag.
const POLL: Duration = Duration::from_millis(5);
/// All writes and listings stay in memory until the end.
const MAX_SECONDS: f64 = 600.0;

struct Write {
    file: u32,
    checksum: u64,
    revision: u64,
    acknowledged: Instant,
}

struct Listing {
    /// In the order of the files.
    checksums: Vec<u64>,
    answered: Instant,
}

pub(super) async fn run(shared: &Shared, args: &BenchArgs) -> Result<(), Failure> {
    if args.seconds + args.warmup > MAX_SECONDS {
        return Err(Failure::usage(format!("--workload mirror runs for at most {MAX_SECONDS} seconds")));
    }
    let builder = plain_builder(&shared.tls).deadline(shared.timeout).name("bramah bench");
    let source = builder.clone().addresses(&shared.addresses[..]).connect().await?;
    let target = builder.addresses(&args.mirror_addresses[..]).connect().await?;
    let first = stream::iter(0..FILES).then(|number| write(&source, number, args));
    let mut writes: Vec<Write> = first.try_collect().await?;
    wait_for(&target, &writes).await?;

    let plan = Plan::new(args);
    let is_complete = OnceLock::new();
    let writing = async {
        writes.extend(write_until(&source, args, plan.end).await?);
        wait_for(&target, &writes).await?;
        is_complete.get_or_init(|| ());
        Ok(())
    };
    let ((), listings) = tokio::try_join!(writing, list_until(&target, &is_complete))?;
    tokio::join!(source.close(), target.close());

    writes.sort_by_key(|write| write.revision);
    let (shown, mismatches) = compare(&writes, &listings);
    let mut lag = histogram()?;
    for (write, shown) in writes.iter().zip(shown) {
        if (plan.begin..plan.end).contains(&write.acknowledged) {
            lag.saturating_record(shown.saturating_duration_since(write.acknowledged).as_micros() as u64);
        }
    }
    let rate = lag.len() as f64 / args.seconds;
    let [p50, p99] = [0.5, 0.99].map(|quantile| lag.value_at_quantile(quantile) as f64 / 1_000.0);
    let text = format!(
        "{rate:.0} mirrored writes per second\n  lag ms: p50 {p50:.1}  p99 {p99:.1}\n  {mismatches} mismatches in {} listings",
        listings.len()
    );
    let answer = json!({
        "workload": "mirror",
        "seconds": args.seconds,
        "operations": lag.len(),
        "operations_per_second": rate,
        "lag_us": quantiles(&lag),
        "checked_listings": listings.len(),
        "mismatches": mismatches,
    });
    Printer { json: shared.is_json() }.answer(text, answer)
}

async fn write(source: &Client, number: u32, args: &BenchArgs) -> Result<Write, Error> {
    let mut contents = number.to_string().into_bytes();
    contents.resize(contents.len().max(args.value_bytes as usize), b' ');
    let file = number % FILES;
    let checksum = XxHash3_64::oneshot(&contents);
    let written = source.set(format!("{DIRECTORY}/{file:02}"), contents).await?;
    Ok(Write { file, checksum, revision: written.revision, acknowledged: Instant::now() })
}

async fn write_until(source: &Client, args: &BenchArgs, end: Instant) -> Result<Vec<Write>, Error> {
    let began = Instant::now();
    let interval = Duration::from_secs(1) / args.rate.unwrap_or(RATE);
    let schedule = (0..).map(|number| (number, began + interval * number));
    let calls =
        schedule.take_while(|(_, due)| Instant::now().max(*due) < end).map(|(number, due)| async move {
            sleep_until(due.into()).await;
            write(source, FILES + number, args).await
        });
    stream::iter(calls).buffer_unordered(args.clients).try_collect().await
}

async fn wait_for(target: &Client, writes: &[Write]) -> Result<(), Error> {
    let revision = writes.iter().map(|write| write.revision).max().unwrap_or(0);
    target.wait_for_mirror(&Mirrored::tree(DIRECTORY), revision).await.map(drop)
}

/// The last listing begins after the mirror is complete.
async fn list_until(target: &Client, is_complete: &OnceLock<()>) -> Result<Vec<Listing>, Error> {
    let mut listings = Vec::new();
    loop {
        let is_last = is_complete.get().is_some();
        let checksums = target.list(DIRECTORY).await?.iter().map(|entry| entry.stat.checksum).collect();
        listings.push(Listing { checksums, answered: Instant::now() });
        if is_last {
            return Ok(listings);
        }
        sleep(POLL).await;
    }
}

/// Replays the writes, which are in the order of the source. Returns when each was first shown, and the number of
/// mismatches: listings that differ from the source after the newest write shown so far, and writes never shown.
fn compare(writes: &[Write], listings: &[Listing]) -> (Vec<Instant>, usize) {
    let counts: HashMap<u64, usize> = writes.iter().map(|write| write.checksum).zip(1..).collect();
    let mut source = BTreeMap::new();
    let mut shown = Vec::new();
    let mut mismatches = 0;
    for listing in listings {
        let count = listing.checksums.iter().filter_map(|checksum| counts.get(checksum).copied()).max();
        for write in writes.iter().take(count.unwrap_or(0)).skip(shown.len()) {
            source.insert(write.file, write.checksum);
            shown.push(listing.answered);
        }
        mismatches += usize::from(!source.values().eq(&listing.checksums));
    }
    mismatches += writes.len() - shown.len();
    (shown, mismatches)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_must_be_a_state_of_the_source_and_no_older_than_the_last() {
        let now = Instant::now();
        let at = |second| now + Duration::from_secs(second);
        let writes = [0, 1, 2, 3].map(|it| Write {
            file: it as u32 % 2,
            checksum: it,
            revision: it,
            acknowledged: now,
        });
        let of = |listings: &[[u64; 2]]| {
            let listings = listings
                .iter()
                .zip(0..)
                .map(|(it, second)| Listing { checksums: it.to_vec(), answered: at(second) });
            compare(&writes, &listings.collect::<Vec<_>>())
        };
        assert_eq!(of(&[[0, 1], [0, 1], [2, 3]]), ([0, 0, 2, 2].map(at).to_vec(), 0));
        assert_eq!(of(&[[0, 3], [2, 3]]).1, 1, "out of order");
        assert_eq!(of(&[[2, 3], [2, 1]]).1, 1, "backwards");
        assert_eq!(of(&[[2, 1]]).1, 1, "incomplete");
    }
}
