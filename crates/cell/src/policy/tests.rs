//! Runs the scripts in `testdata`. Each describes what one replica sees, and records what the policy decides.
//!
//! | line | meaning |
//! |---|---|
//! | `cell N` | Replica 1 of N healthy voters has just been elected. |
//! | `set WHO KEY=VALUE …` | Changes the view of `self`, or of the members with these numbers. [`Script::set`] has the keys. |
//! | `run TIME` | Lets time pass. Each change of the verdict follows, indented, with its time in the run. |
//! | `pause TIME` | The same, but the process does not run. |
//! | `successor`, `loyal ID`, `offer ID` | Asks a question. |
//!
//! `BRAMAH_REWRITE=1 cargo test -p bramah-cell --lib policy` records the answers anew.

use std::fmt::Write;
use std::sync::Arc;
use std::{env, fs};

use bramah_machine::internal::Standby;
use bramah_wire::v1::IntroduceReply;

use super::*;

const MS: Duration = Duration::from_millis(1);

#[derive(Default)]
struct Script {
    policy: Policy,
    view: View,
    /// Whether heartbeats of the leader arrive, entries are applied, and probes are answered.
    hears: bool,
    progresses: bool,
    answers_probes: bool,
    said: Vec<String>,
    reserve: Reserve,
    absences: Absences,
}

fn duration(text: &str) -> Duration {
    let milliseconds = text.strip_suffix("ms").map(|ms| ms.parse().unwrap());
    milliseconds.map_or_else(
        || Duration::from_secs(text.trim_end_matches('s').parse().unwrap()),
        Duration::from_millis,
    )
}

fn number(text: &str) -> u64 {
    text.strip_suffix("M").map_or_else(|| text.parse().unwrap(), |megabytes| number(megabytes) << 20)
}

impl Script {
    fn new(voters: u64) -> Self {
        let peer = |id| Peer {
            id,
            cost: Some(MS),
            answer_limit: MS * 2_000,
            answer_age: Some(MS),
            matched: Some(100),
            condition_age: Some(Duration::ZERO),
            condition: Arc::new(IntroduceReply {
                sync_us: Some(1_000),
                majority_cost_us: Some(1_000),
                max_stall_percent: Some(5),
                fit_to_commit: true,
                fit_voters: (1..=voters).filter(|other| *other != id).collect(),
                ..IntroduceReply::default()
            }),
            ..Peer::default()
        };
        let view = View {
            id: 1,
            priority: 1,
            role: Role::Leader,
            term: 1,
            members: (1..=voters).collect(),
            voter_sets: vec![(1..=voters).collect()],
            may_stand: true,
            disk: Disk { sync: MS, free_bytes: Some(100 << 30), ..Disk::default() },
            log: Log { last: 100, committed: 100, committed_in_cell: 100, applied: 100, ..Log::default() },
            peers: (2..=voters).map(peer).collect(),
            ..View::default()
        };
        Self { view, hears: true, answers_probes: true, ..Self::default() }
    }

    fn set(&mut self, who: &str, key: &str, value: &str) {
        let (yes, time) = (value != "no", || (value != "no").then(|| duration(value)));
        let view = &mut self.view;
        match (who, key) {
            ("self", "leader") => {
                let leader = yes.then(|| number(value));
                (view.term, view.vote_age, self.hears) = (view.term + 1, Duration::ZERO, true);
                view.role = if leader == Some(view.id) { Role::Leader } else { Role::Follower };
                let heard = |id| Heard { id, is_connected: true, ..Heard::default() };
                view.leader = leader.filter(|id| *id != view.id).map(heard);
            }
            ("self", "spare" | "readmitted") => {
                view.voter_sets[0].remove(&number(value));
                let role = if key == "spare" { Standby::Spare } else { Standby::Readmitted { voters: 3 } };
                self.reserve.standbys.push((number(value), role));
            }
            ("self", "replace_after") => self.reserve.replace_after = time(),
            ("self", "capacity") => self.reserve.capacity = Some(number(value)),
            ("self", "hears") => self.hears = yes,
            ("self", "connected") => view.leader.as_mut().unwrap().is_connected = yes,
            ("self", "resigned") => view.leader.as_mut().unwrap().has_resigned = yes,
            ("self", "progresses") => self.progresses = yes,
            ("self", "probes") => self.answers_probes = yes,
            ("self", "may_stand") => view.may_stand = yes,
            ("self", "priority") => view.priority = value.parse().unwrap(),
            ("self", "slow_disk") => Arc::make_mut(&mut view.tuning).slow_disk = duration(value),
            ("self", "sync") => view.disk.sync = duration(value),
            ("self", "wait") => view.disk.wait = duration(value),
            ("self", "full") => view.disk.shortage = yes.then_some((0, 4_096)),
            ("self", "free") => view.disk.free_bytes = yes.then(|| number(value)),
            ("self", "throttled") => {
                (view.state.throttled_for, view.state.throttled_ago) = (time(), Some(Duration::ZERO));
            }
            ("self", "last") => view.log.last = number(value),
            ("self", "committed") => {
                (view.log.committed, view.log.committed_in_cell) = (number(value), number(value))
            }
            ("self", "applied") => view.log.applied = number(value),
            ("self", "snapshot") => view.log.snapshot = number(value),
            ("self", "purged") => view.log.purged = number(value),
            ("self", "archived") => view.log.archived = Some(number(value)),
            ("self", "grown") => view.log.bytes_since_snapshot = number(value),
            ("self", "unapplied") => view.log.unapplied_bytes = number(value),
            ("self", "state") => view.state.bytes = number(value),
            ("self", "snapshot_bytes") => view.state.snapshot_bytes = number(value),
            ("self", "damaged") => view.state.snapshot_is_damaged = yes,
            ("self", "id") => {
                let old = std::mem::replace(&mut view.id, number(value));
                view.peers.iter_mut().filter(|peer| peer.id == view.id).for_each(|peer| peer.id = old);
            }
            _ => {
                let is_meant = |peer: &&mut Peer| who.split(',').any(|id| number(id) == peer.id);
                view.peers.iter_mut().filter(is_meant).for_each(|peer| set_peer(peer, key, value));
            }
        }
    }

    fn pass(&mut self, time: Duration) {
        let view = &mut self.view;
        (view.now, view.vote_age) = (view.now + time, view.vote_age + time);
        if let Some(leader) = &mut view.leader {
            leader.first += time;
            leader.last = if self.hears { Duration::ZERO } else { leader.last + time };
        }
        if self.progresses {
            view.log.applied += 1;
        }
        let state = &mut view.state;
        let mut ages = vec![if state.throttled_for.is_some() {
            &mut state.throttled_for
        } else {
            &mut state.throttled_ago
        }];
        for peer in &mut view.peers {
            ages.push(&mut peer.down_for);
            ages.extend((!self.answers_probes).then_some(&mut peer.condition_age));
        }
        ages.into_iter().flatten().for_each(|age| *age += time);
    }

    fn run(&mut self, time: Duration, output: &mut String) {
        let began = self.view.now;
        loop {
            let (verdict, actions) = self.policy.decide(&self.view);
            let mut now = self.describe(&verdict, &actions);
            self.reserve.has_leader = verdict.stance.leader(self.view.id).is_ok();
            let Outlook { countdown, harmful, missing_votes } =
                self.absences.decide(&self.view, &self.reserve);
            now.extend(
                countdown
                    .filter(|it| it.left.is_zero())
                    .map(|it| format!("replace {} by {}", it.old, it.new)),
            );
            now.extend(harmful.iter().map(|(id, harm)| format!("pass over {id}: {harm}")));
            now.extend(missing_votes.iter().map(|id| format!("the vote of {id} is missing")));
            for line in now.iter().filter(|line| !self.said.contains(line)) {
                writeln!(output, "    {:?}: {line}", self.view.now - began).unwrap();
            }
            // A purge is decided anew in each of its rounds, and recorded when it changes.
            let purge = self.said.drain(..).find(|line| line.starts_with("purge"));
            let purge = purge.filter(|_| !now.iter().any(|line| line.starts_with("purge")));
            self.said = now.into_iter().chain(purge).collect();
            if self.view.now >= began + time {
                return;
            }
            self.pass(self.policy.due_at().min(began + time) - self.view.now);
        }
    }

    fn describe(&self, verdict: &Verdict, actions: &[Action]) -> Vec<String> {
        let mut lines = vec![match verdict.stance {
            Stance::Lead => "lead".to_owned(),
            Stance::Follow(leader) => format!("follow {leader}"),
            Stance::Resign(cause) => format!("resign: {cause}"),
            Stance::Wait(cause) => format!("wait: {cause}"),
            Stance::Campaign(leader) => {
                let why = leader.map_or_else(|cause| cause.to_string(), |id| format!("{id} is late"));
                format!("campaign in {:?}: {why}", self.policy.head_start_of_others(&self.view))
            }
        }];
        lines.extend(verdict.passed_over.map(|it| it.to_string()).filter(|it| !it.contains("another")));
        match verdict.outage {
            Some(outage) if outage.is_lasting => lines.push(format!("lasting outage: {outage}")),
            Some(outage) => lines.push(format!("outage: {outage}")),
            None if self.said.iter().any(|line| line.contains("outage")) => lines.push("serve".to_owned()),
            None => {}
        }
        match verdict.sheds_sessions {
            true => lines.push("shed sessions".to_owned()),
            false => lines
                .extend(self.said.iter().any(|it| it == "shed sessions").then(|| "keep sessions".to_owned())),
        }
        lines.extend(actions.iter().map(|action| match *action {
            Action::Probe(id) => format!("probe {id}"),
            Action::HandOver(id, motive) => format!("hand over to {id}: {motive}"),
            Action::PurgeDamaged(last) => format!("purge the damage up to {last}"),
            Action::Snapshot => "snapshot".to_owned(),
            Action::Purge { keep_bytes, archived: u64::MAX, .. } => {
                format!("purge, keep {}M", keep_bytes >> 20)
            }
            Action::Purge { keep_bytes, archived, hold_bytes } => {
                format!("purge, keep {}M, or up to {}M after {archived}", keep_bytes >> 20, hold_bytes >> 20)
            }
        }));
        lines
    }

    fn execute(&mut self, line: &str, output: &mut String) {
        let answer = match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["cell", voters] => return *self = Script::new(number(voters)),
            ["set", who, ref settings @ ..] => {
                let pairs = settings.iter().map(|it| it.split_once('=').unwrap_or((it, "yes")));
                return pairs.for_each(|(key, value)| self.set(who, key, value));
            }
            ["run", time] => return self.run(duration(time), output),
            ["pause", time] => return self.pass(duration(time)),
            ["successor"] => format!("{:?}", successor(&self.view, |_| true)),
            ["loyal", id] => is_loyal(&self.view, number(id)).to_string(),
            ["offer", id] => {
                format!("{:?}", self.view.offer(self.view.peer(number(id)), self.policy.verdict.slow_sync))
            }
            _ => panic!("unknown line: {line}"),
        };
        writeln!(output, "    {answer}").unwrap();
    }
}

fn set_peer(peer: &mut Peer, key: &str, value: &str) {
    let (yes, time) = (value != "no", || (value != "no").then(|| duration(value)));
    let said = Arc::make_mut(&mut peer.condition);
    match key {
        "down" => (peer.down_for, peer.cost) = (yes.then_some(Duration::ZERO), (!yes).then_some(MS)),
        "refuses" => peer.refuses = yes,
        "drops_large" => (peer.drops_large_packets, peer.cost) = (yes, (!yes).then_some(MS)),
        "cost" => (peer.cost, peer.round_trip) = (time(), time()),
        "stalls" => peer.stall_percent = value.parse().unwrap(),
        "allowance" => peer.allowance = duration(value),
        "answer" => peer.answer_age = time(),
        "matched" => peer.matched = Some(number(value)),
        "gets_snapshot" => peer.gets_snapshot = yes,
        "unapplied" => peer.unapplied_bytes = number(value),
        "probed" => peer.condition_age = time(),
        "leads" => said.leads = yes,
        "priority" => said.leader_priority = Some(value.parse().unwrap()),
        "sync" => said.sync_us = time().map(|it| it.as_micros() as u64),
        "offer" => said.majority_cost_us = time().map(|it| it.as_micros() as u64),
        "lossy" => (said.loses_packets, said.max_stall_percent) = (yes, Some(if yes { 90 } else { 5 })),
        "cannot_forward" => said.cannot_forward = yes,
        "stalled" => (said.disk_is_stalled, said.fit_to_commit) = (yes, !yes),
        "isolated" => said.fit_to_commit = !yes,
        "was_slow" => said.disk_was_slow = yes,
        "throttled" => said.is_throttled = yes,
        "capacity" => said.capacity_bytes = Some(number(value)),
        "reaches" => said.fit_voters = value.split(',').map(number).collect(),
        "scans" => said.scans_state = yes,
        "next" => said.next_to_apply = Some(number(value)),
        _ => panic!("unknown key: {key}"),
    }
}

fn check(name: &str) {
    let path = format!("{}/src/policy/testdata/{name}.txt", env!("CARGO_MANIFEST_DIR"));
    let recorded = fs::read_to_string(&path).unwrap();
    let (mut script, mut output) = (Script::default(), String::new());
    for line in recorded.lines().filter(|line| !line.starts_with(' ')) {
        writeln!(output, "{line}").unwrap();
        if !line.is_empty() && !line.starts_with('#') {
            script.execute(line, &mut output);
        }
    }
    if env::var_os("BRAMAH_REWRITE").is_some() {
        return fs::write(path, output).unwrap();
    }
    for (number, (recorded, now)) in (1..).zip(recorded.lines().zip(output.lines())) {
        assert_eq!(now, recorded, "{path}:{number}");
    }
    assert_eq!(output.lines().count(), recorded.lines().count(), "{path}");
}

/// Guarantees G-6 and G-13.
#[test]
fn a_leader_that_serves_badly_resigns() {
    check("resigning");
}

/// Guarantees G-8, G-15 and G-16.
#[test]
fn a_leader_hands_over_to_a_better_voter() {
    check("handing-over");
}

/// Guarantee G-6.
#[test]
fn a_follower_campaigns_only_without_a_working_leader() {
    check("following");
}

#[test]
fn a_replica_that_falls_behind_has_an_outage() {
    check("serving");
}

/// Guarantee G-5.
#[test]
fn snapshots_bound_the_log() {
    check("snapshots");
}

/// Guarantee G-18.
#[test]
fn a_spare_acts_at_the_right_time() {
    check("spares");
}
