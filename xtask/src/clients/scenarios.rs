//! The scenarios that define a correct client. Each function runs once per client, all at the same time.

use std::time::{Duration, Instant};
use std::{slice, thread};

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::{Value, json};

use super::cell::PATIENCE;
use super::driver::Driver;
use super::participant::{LONG_LEASE, Participant, expect, expect_list};
use crate::suite::programs::within;

pub(super) type Scenario = fn(&Participant<'_>) -> Result<()>;

/// The scenario that only clients with a cache take part in.
pub(super) const CACHE: &str = "cache";

pub(super) const ALL: [(&str, Scenario); 13] = [
    ("counters", counters),
    ("locks", locks),
    (CACHE, cache),
    ("watches", watches),
    ("expiry", expiry),
    ("revocation", revocation),
    ("elections", elections),
    ("semaphore", semaphore),
    ("queue", queue),
    ("work-queue", work_queue),
    ("periods", periods),
    ("registry", registry),
    ("certificates", certificates),
];

fn counters(me: &Participant<'_>) -> Result<()> {
    const WORKERS: usize = 8;
    const EACH: usize = 10;
    let driver = me.connect()?;
    let mut values = list(&driver.call(increment(me, 1, 1))?["values"])?;
    for _ in 0..2 {
        me.lose_replies()?;
        driver.send(increment(me, WORKERS, EACH))?;
        counter_passes(me, values.len());
        me.together(|cell| cell.kill_leader())?;
        values.extend(list(&driver.success()?["values"])?);
        me.together(|cell| cell.restart_killed())?;
    }
    let total = 1 + 2 * WORKERS * EACH;
    expect("the counter", &counter(me)?, total)?;
    values.sort_by_key(Value::as_u64);
    expect_list("returned values", &values, &Vec::from_iter((1..=total).map(Value::from)))?;
    driver.close()
}

fn locks(me: &Participant<'_>) -> Result<()> {
    let lock = json!({ "op": "lock", "path": me.path("lock") });
    let write = json!({ "op": "fenced_set", "path": me.path("data"), "value": "written" });
    let rival = me.connect_rival()?;
    let holder = short_lived_holder(me, &lock)?;
    holder.process.suspend()?;
    // The holder must not hear from the cell, so that only its clock can tell it of the loss.
    me.reset_connections()?;
    let granted = rival.call(lock)?;
    me.lose_replies()?;
    holder.send(json!({ "op": "held" }))?;
    holder.process.resume()?;
    expect("the paused holder trusts the lock", &holder.success()?["held"], false)?;
    expect("the new holder trusts the lock", &is_held(&rival)?, true)?;
    me.reset_connections()?;
    let fenced = within(PATIENCE, || holder.call(write.clone()))?;
    expect("the old holder's write is accepted", &fenced["held"], false)?;
    expect("the new holder's write is accepted", &rival.call(write)?["held"], true)?;
    let node = me.cell.get(&format!("nodes{}", me.path("lock")))?;
    let sequencer = format!("{}#x{}.{}", me.path("lock"), node["instance"], node["lock_generation"]);
    expect("the sequencer", &granted["sequencer"], sequencer)?;
    holder.close().and(rival.close())
}

fn short_lived_holder(me: &Participant<'_>, lock: &Value) -> Result<Driver> {
    // A stall may end so short a lease too early.
    within(PATIENCE, || {
        let holder = Driver::connect(me.client, me.cell, Duration::from_secs(3))?;
        holder.call(lock.clone())?;
        ensure!(is_held(&holder)? == true, "a new lock is not held");
        Ok(holder)
    })
}

fn cache(me: &Participant<'_>) -> Result<()> {
    let driver = me.connect()?;
    let path = me.path("file");
    let read = json!({ "op": "cached_get", "path": path });
    let write = |value| me.cell.set(slice::from_ref(&path), value);
    driver.call(json!({ "op": "cache", "path": me.directory }))?;
    for value in ["first", "second", "third"] {
        me.wait_for_all()?;
        write(value)?;
        for _ in 0..5 {
            // The leader grants cache leases every 100 ms, and no read is a hit before that.
            thread::sleep(Duration::from_millis(30));
            expect("a cached read", &driver.call(read.clone())?["value"], value)?;
        }
    }
    me.lose_replies()?;
    driver.process.suspend()?;
    // This returns when the cache lease has run out.
    write("last")?;
    driver.send(read)?;
    driver.process.resume()?;
    // A correct client cannot answer before it has a connection again.
    let early = driver.reply(Duration::from_millis(500));
    me.reset_connections()?;
    expect("a cached read after a pause", &early.or_else(|_| driver.success())?["value"], "last")?;
    driver.close()
}

fn watches(me: &Participant<'_>) -> Result<()> {
    let driver = me.connect()?;
    let directory = me.path("watched");
    let mut created = vec![directory.clone()];
    // The files of one transaction share a revision.
    let mut create = |count: usize| {
        let first = created.len();
        created.extend((first..first + count).map(|number| format!("{directory}/{number}")));
        me.cell.set(&created[first..], "").map(|()| created[created.len() - 1].clone())
    };
    driver.call(json!({ "op": "watch", "path": directory }))?;
    let mut seen = events(&driver, &create(20)?)?;
    me.lose_replies()?;
    create(20)?;
    me.together(|cell| cell.kill_leader())?;
    for _ in 0..3 {
        create(20)?;
        me.reset_connections()?;
        // The answer shows that the client has reconnected.
        driver.call(increment(me, 1, 1))?;
    }
    seen.extend(events(&driver, &create(1)?)?);
    expect_list("events", &seen, &Vec::from_iter(created.into_iter().map(Value::from)))?;
    driver.close()
}

fn expiry(me: &Participant<'_>) -> Result<()> {
    let driver = me.connect()?;
    let ephemeral = me.path("ephemeral");
    let watched = me.path("watched");
    driver.call(increment(me, 1, 1))?;
    driver.call(json!({ "op": "lock", "path": me.path("lock") }))?;
    driver.call(json!({ "op": "ephemeral", "path": ephemeral, "value": "7" }))?;
    driver.call(json!({ "op": "watch", "path": watched }))?;
    let old_session = session(&driver)?;
    me.lose_replies()?;
    driver.send(increment(me, 1, 1))?;
    counter_passes(me, 1);
    thread::scope(|scope| {
        // This returns only when the client has heard of the end, and has confirmed it.
        let ending = scope.spawn(|| me.cell.end_session(&old_session));
        me.cell.until_revoked(&old_session)?;
        me.cell.set(slice::from_ref(&watched), "")?;
        me.reset_connections()?;
        ending.join().map_err(|_| anyhow!("ending the session panicked"))?
    })?;
    let reply = driver.reply(Duration::from_secs(PATIENCE))?;
    let has_happened = counter(me)? == 2;
    if reply["error"].is_null() {
        expect("the increment", &reply["values"], [2])?;
    } else if has_happened {
        expect(&format!("the session expired in {reply}"), &reply["session_expired"], true)?;
        expect(&format!("the call may have happened in {reply}"), &reply["may_have_happened"], true)?;
    }
    expect("the lock is trusted", &is_held(&driver)?, false)?;
    let next = if has_happened { 3 } else { 2 };
    expect("the next increment", &driver.call(increment(me, 1, 1))?["values"], [next])?;
    expect("the session is the old one", &json!(session(&driver)? == old_session), false)?;
    expect("the ephemeral file", &me.cell.get(&format!("files{ephemeral}"))?, 7)?;
    expect_list("events", &events(&driver, &watched)?, &[json!(watched)])?;
    driver.close()
}

fn revocation(me: &Participant<'_>) -> Result<()> {
    let lock = |name| json!({ "op": "lock", "path": me.path(name) });
    let holder = me.connect()?;
    let rival = me.connect_rival()?;
    holder.call(lock("told"))?;
    rival.send(lock("told"))?;
    let began = Instant::now();
    me.cell.end_session(&session(&holder)?)?;
    // Without a confirmation, at least two thirds of the lease would pass.
    ensure!(began.elapsed() < LONG_LEASE * 3 / 5, "the holder did not confirm the end of its session");
    rival.success()?;
    expect("the revoked holder trusts the lock", &is_held(&holder)?, false)?;
    let lost = holder.call(json!({ "op": "lost" }))?;
    expect(
        &format!("{lost} names the operator"),
        &json!(lost["reason"].to_string().contains("operator")),
        true,
    )?;
    rival.call(json!({ "op": "unlock" }))?;
    holder.close()?;

    me.wait_for_all()?;
    let holder = short_lived_holder(me, &lock("cut-off"))?;
    let its_session = session(&holder)?;
    holder.process.suspend()?;
    me.reset_connections()?;
    me.cell.end_session(&its_session)?;
    rival.call(lock("cut-off"))?;
    me.lose_replies()?;
    holder.send(json!({ "op": "held" }))?;
    holder.process.resume()?;
    expect("the holder that was cut off trusts the lock", &holder.success()?["held"], false)?;
    me.reset_connections()?;
    holder.close().and(rival.close())
}

fn semaphore(me: &Participant<'_>) -> Result<()> {
    let path = common_path(me);
    let permits = me.correct.len();
    let request = |op, permits| json!({ "op": op, "path": path, "permits": permits });
    let driver = me.connect()?;
    let rival = me.connect_rival()?;
    let acquired = driver.call(request("acquire_permit", permits))?;
    let is_permit = |index| acquired["sequencer"].to_string().contains(&format!("{path}/{index}#x"));
    expect(&format!("{acquired} is one of the permits"), &json!((0..permits).any(is_permit)), true)?;
    me.wait_for_all()?;
    expect("a further permit is granted", &rival.call(request("try_permit", permits))?["acquired"], false)?;
    rival.send(request("try_permit", permits + 1))?;
    let reply = rival.reply(Duration::from_secs(PATIENCE))?;
    expect(&format!("another number of permits fails in {reply}"), &json!(reply["error"].is_string()), true)?;
    rival.send(request("acquire_permit", permits))?;
    me.wait_for_all()?;
    driver.call(json!({ "op": "release_permit" }))?;
    rival.success()?;
    me.wait_for_all()?;
    expect("a further permit is granted", &driver.call(request("try_permit", permits))?["acquired"], false)?;
    me.wait_for_all()?;
    rival.call(json!({ "op": "release_permit" }))?;
    driver.close().and(rival.close())
}

fn queue(me: &Participant<'_>) -> Result<()> {
    let driver = me.connect()?;
    let path = common_path(me);
    let languages = me.correct.len();
    let is_my_turn = |turn: usize| me.correct[turn % languages].language == me.client.language;
    // Each language takes an item of each, and ten items show whether the names are ordered as numbers.
    let items = (languages * languages).max(10);
    let value = |index: usize| format!("Stück {index}");
    for index in 0..items {
        if is_my_turn(index) {
            let put = driver.call(json!({ "op": "put", "path": path, "value": value(index) }))?;
            expect("the number of a new item", &put["number"], index + 1)?;
        }
        me.wait_for_all()?;
    }
    for index in 0..items {
        if is_my_turn(index / languages) {
            let taken = driver.call(json!({ "op": "take", "path": path }))?;
            expect(
                "the first item",
                &json!([taken["number"], taken["value"]]),
                json!([index + 1, value(index)]),
            )?;
        }
        me.wait_for_all()?;
    }
    // All wait at the empty queue, and each gets one of the items that follow.
    driver.send(json!({ "op": "take", "path": path }))?;
    let rival = me.connect_rival()?;
    rival.call(json!({ "op": "put", "path": path, "value": "late" }))?;
    expect("the awaited item", &driver.success()?["value"], "late")?;
    me.wait_for_all()?;
    expect("the items that are left", &me.cell.get(&format!("nodes{path}/items"))?["children"], 0)?;
    driver.close().and(rival.close())
}

fn work_queue(me: &Participant<'_>) -> Result<()> {
    let driver = me.connect()?;
    let rival = me.connect_rival()?;
    let path = me.path("queue");
    let put = |value| driver.call(json!({ "op": "put", "path": path, "value": value }));
    let claim = json!({ "op": "claim", "path": path, "count": 3 });
    let delivers = |reply: Value, value, attempt| {
        expect("the item", &reply, json!({ "attempt": attempt, "value": value }))
    };
    put("poison").and(put("fine"))?;
    delivers(driver.call(claim.clone())?, "poison", 1)?;
    delivers(rival.call(claim.clone())?, "fine", 1)?;
    rival.call(json!({ "op": "ack" }))?;
    rival.send(claim.clone())?;
    driver.call(json!({ "op": "give_back" }))?;
    delivers(rival.success()?, "poison", 2)?;
    driver.send(claim.clone())?;
    rival.close()?;
    delivers(driver.success()?, "poison", 3)?;
    driver.call(json!({ "op": "give_back" }))?;
    within(PATIENCE, || {
        let entries = me.cell.get(&format!("directories{path}"))?["entries"].take();
        let has_claims = entries.as_array().into_iter().flatten().any(|entry| entry["name"] == "claims");
        expect("whether a claim is left", &json!(has_claims), false)
    })?;
    put("last")?;
    delivers(driver.call(claim)?, "last", 1)?;
    driver.call(json!({ "op": "ack" }))?;
    for (directory, count) in [("failed", 1), ("items", 0), ("attempts", 0)] {
        expect(directory, &me.cell.get(&format!("nodes{path}/{directory}"))?["children"], count)?;
    }
    driver.close()
}

fn periods(me: &Participant<'_>) -> Result<()> {
    // The second period of this length lasts from 2017 to 2065.
    let start = json!({ "op": "once_per", "path": me.path("job"), "count": 1_500_000_000 });
    let driver = me.connect()?;
    let rival = me.connect_rival()?;
    expect("a new job starts", &driver.call(start.clone())?["started"], true)?;
    expect("it starts again", &rival.call(start.clone())?["started"], false)?;
    me.cell.set(&[me.path("job")], "started 1499999999999\n")?;
    driver.send(start.clone()).and(rival.send(start))?;
    expect("exactly one starts in the next period", &json!(driver.success()? != rival.success()?), true)?;
    driver.close().and(rival.close())
}

/// A path that is the same for all participants.
fn common_path(me: &Participant<'_>) -> String {
    format!("{}/common", me.directory.rsplit_once('/').map_or("", |(round, _)| round))
}

fn elections(me: &Participant<'_>) -> Result<()> {
    let driver = me.connect()?;
    // In a restored cell, terms do not begin at 1.
    let mut previous = None;
    for leader in me.correct {
        let value = format!("{}\nläuft", leader.language);
        let leads = leader.language == me.client.language;
        let op = if leads { "campaign" } else { "observe" };
        let term = driver.call(json!({ "op": op, "path": "/election", "value": value }))?["term"].take();
        let elected = me.cell.get("elections/election")?["leader"].take();
        expect("the leader over HTTP", &elected["value"], value)?;
        expect("the term", &term, elected["term"].clone())?;
        expect("the term has grown", &json!(term.as_u64() > previous), true)?;
        previous = term.as_u64();
        me.wait_for_all()?;
        if leads {
            driver.call(json!({ "op": "resign" }))?;
        }
    }
    driver.close()
}

fn registry(me: &Participant<'_>) -> Result<()> {
    let instance = |language: &str| {
        json!({
            "address": "::1", "port": 8080, "weight": language.len(), "zone": "west",
            "tags": ["v2", language], "metadata": { "note": "<ü> \"quoted\"" },
        })
    };
    let driver = me.connect()?;
    let id = me.client.language;
    let instances =
        |count: usize| driver.call(json!({ "op": "instances", "service": "web", "count": count }));
    driver.call(json!({ "op": "register", "service": "web", "id": id, "instance": instance(id) }))?;
    for (gone, leaving) in me.correct.iter().enumerate() {
        let found = instances(me.correct.len() - gone)?;
        for language in me.correct[gone..].iter().map(|client| client.language) {
            for (field, value) in instance(language).as_object().into_iter().flatten() {
                expect(
                    &format!("{field} of {language}"),
                    &found["instances"][language][field],
                    value.clone(),
                )?;
            }
        }
        me.wait_for_all()?;
        if leaving.language == id {
            driver.call(json!({ "op": "deregister" }))?;
        }
    }
    instances(0)?;
    driver.close()
}

fn certificates(me: &Participant<'_>) -> Result<()> {
    let driver = me.connect()?;
    driver.call(json!({ "op": "lock", "path": me.path("lock") }))?;
    let before = session(&driver)?;
    me.together(|cell| cell.replace_certificates())?;
    // First the replica ends the stream, and then the relay makes sure that no old connection is left.
    expect("the increment", &driver.call(increment(me, 1, 1))?["values"], [1])?;
    me.reset_connections()?;
    expect("the increment", &driver.call(increment(me, 1, 1))?["values"], [2])?;
    expect("the session", &session(&driver)?, before)?;
    expect("the lock is trusted", &is_held(&driver)?, true)?;
    driver.call(json!({ "op": "unlock" }))?;
    driver.close()
}

fn increment(me: &Participant<'_>, workers: usize, each: usize) -> Value {
    json!({ "op": "increment", "path": me.path("counter"), "workers": workers, "each": each })
}

fn counter(me: &Participant<'_>) -> Result<Value> {
    Ok(me.cell.get(&format!("counters{}", me.path("counter")))?["value"].take())
}

/// Waits for an increment whose answer is lost. None arrives if the client was just changing its replica.
fn counter_passes(me: &Participant<'_>, value: usize) {
    let passed =
        within(3, || counter(me)?.as_u64().filter(|now| *now > value as u64).context("no increment arrived"));
    if let Err(error) = passed {
        println!("{}: {error:#}", me.directory);
    }
}

fn session(driver: &Driver) -> Result<Value> {
    Ok(driver.call(json!({ "op": "session" }))?["session"].take())
}

fn is_held(driver: &Driver) -> Result<Value> {
    Ok(driver.call(json!({ "op": "held" }))?["held"].take())
}

/// The paths of the next events.
fn events(driver: &Driver, until: &str) -> Result<Vec<Value>> {
    let events = list(&driver.call(json!({ "op": "events", "until": until }))?["events"])?;
    expect(
        "revisions are in order",
        &json!(events.is_sorted_by_key(|event| event["revision"].as_u64())),
        true,
    )?;
    Ok(events.into_iter().map(|mut event| event["path"].take()).collect())
}

fn list(value: &Value) -> Result<Vec<Value>> {
    value.as_array().cloned().with_context(|| format!("{value} is not a list"))
}
