//! Decides which replica the session uses: it connects, moves to the leader, and leaves a replica whose connection
//! broke or that no longer answers.

use std::time::Duration;

use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use rand::RngExt;
use tokio::time::Instant;

use super::doubt::Doubt;
use super::leader::LeaderUpdate;
use super::placement::Destination;
use super::state::{Attempt, Purpose, Session};
use crate::session::calls::is_transient;
use crate::session::events::{Leader, SessionEvent};
use crate::session::leader_lookup::Successor;
use crate::session::lease::Action;
use crate::session::link::{self, Link, OpenError, OpenReply};
use crate::session::settings::Settings;
use crate::session::view::SessionView;

/// A tenth of the shortest lease.
const KEEP_ALIVE_STEP: Duration = Duration::from_millis(100);

/// Even with little of the lease left, an attempt to connect runs alone for this long.
const MIN_HEAD_START: Duration = Duration::from_secs(1);

impl Session {
    pub(super) fn learn_leader(&mut self, leader: v1::Leader, now: Instant) {
        let learned = self.leader.learn(leader, now);
        if learned == LeaderUpdate::NoLeader {
            return;
        }
        self.attempt.take_if(|attempt| attempt.purpose == Purpose::FindMajority);
        self.leader_updated(learned);
    }

    fn leader_updated(&mut self, learned: LeaderUpdate) {
        if learned == LeaderUpdate::NothingNew {
            return;
        }
        if learned == LeaderUpdate::Changed
            && let Some(v1::Leader { replica, term, address }) = self.leader.get().cloned()
        {
            self.report(SessionEvent::LeaderChanged { leader: Leader { replica, term, address } });
        }
        // The cell refused some calls because it had no leader. They can be sent again now.
        self.calls.end_backoffs();
    }

    /// The term of the leader and when to doubt that it still leads, if the session is there and waits for answers. A
    /// follower reports a new leader by itself, and behind a proxy, which hides the address, the proxy does this work.
    fn doubt(&self) -> Option<(u64, Instant)> {
        let link = self.link.as_ref()?;
        let at = self.doubt.at(link.connection.last_heard())?;
        let leader = self
            .leader
            .get()
            .filter(|leader| leader.replica == link.replica && !leader.address.is_empty())?;
        Some((leader.term, at))
    }

    /// Asks another replica who leads while the leader is silent. The session stays until there is a successor.
    pub(super) fn check_leader(&mut self, now: Instant) {
        match self.doubt().filter(|(_, at)| now >= *at) {
            None => self.lookup = None,
            Some(_) if self.lookup.is_some() => {}
            Some((term, _)) => {
                let others = || self.addresses.other_replicas();
                self.lookup = Some(self.settings.leader_lookups.after(term, &self.settings.pool, others));
            }
        }
    }

    pub(super) fn looked_up(&mut self, found: Option<Successor>, now: Instant) {
        self.lookup = None;
        let Some(Successor { leader, named_at }) = found else { return };
        let is_reelected = self.link.as_ref().is_some_and(|link| link.replica == leader.replica);
        let learned = self.leader.learn_from_other(leader, now);
        self.leader_updated(learned);
        let is_news = learned != LeaderUpdate::NothingNew;
        if !is_news || is_reelected || self.end.is_ending() || self.end.refused_since().is_some() {
            return;
        }
        tracing::debug!(%named_at, "the leader is silent, and another replica names its successor");
        // This replica is known to be reachable, unlike the leader. A busy session moves on from there.
        self.start_attempt(named_at, Purpose::FindMajority);
    }

    /// Starts to connect if the session has no connection, or should use another replica.
    pub(super) fn connect(&mut self, now: Instant) {
        if self.hedge_at().is_some_and(|at| now >= at) {
            self.hedged.extend(self.attempt.take().map(|slow| Attempt { purpose: Purpose::Hedged, ..slow }));
            self.addresses.advance();
        }
        if self.attempt.is_some() || self.end.is_ending() || self.end.is_finished() {
            return;
        }
        if let Some(link) = &self.link {
            if self.end.refused_since().is_some() {
                return;
            }
            if self.survey.is_none() && self.needs_distances(link, now) {
                self.survey = self.settings.distances.survey(&self.settings.pool, now);
            }
            let may_move = now >= self.leader.next_move() && !self.awaits_distances();
            if let Some(address) = self.leader_elsewhere(link).filter(|_| may_move) {
                let address = address.to_owned();
                tracing::debug!(from = %link.address, to = %address, "moving the session to the leader");
                self.start_attempt(address, Purpose::MoveToLeader);
            } else if let Some((address, _)) = self.next_search().filter(|(_, at)| now >= *at) {
                let address = address.to_owned();
                tracing::debug!(from = %link.address, to = %address, "no leader is reached from here: trying another replica");
                self.addresses.advance_search();
                self.start_attempt(address, Purpose::FindMajority);
            } else if let Some(address) = self.better_replica(link, now)
                && self.settings.pool.admit_move(now)
            {
                let address = address.to_owned();
                tracing::debug!(from = %link.address, to = %address, "moving the session to spread the load");
                self.placement.pause(now, &mut self.random);
                self.start_attempt(address, Purpose::Spread);
            }
        } else if self.wants_link() && now >= self.reconnect.next_attempt() {
            let address = self.addresses.current().to_owned();
            self.start_attempt(address, Purpose::Connect);
        }
    }

    /// When to try the next address beside a slow one, so that each gets its turn before the lease runs out. A new session has no
    /// time to spare, because a caller waits for it.
    fn hedge_at(&self) -> Option<Instant> {
        let addresses = self.addresses.len();
        let attempt = self.attempt.as_ref().filter(|attempt| attempt.purpose == Purpose::Connect)?;
        let rest = match self.identity.id() {
            // Further sessions are opened in crowds, whose load this would multiply.
            0 if !self.settings.is_further => Duration::ZERO,
            _ => self.lease.until()?.checked_duration_since(attempt.began)?,
        };
        (self.hedged.len() + 1 < addresses)
            .then(|| attempt.began + (rest / addresses as u32).max(MIN_HEAD_START))
    }

    /// The leader's address, if the session should use the leader and `link` leads to another replica.
    fn leader_elsewhere(&self, link: &Link) -> Option<&str> {
        let leader = self.leader.get().filter(|it| it.replica != link.replica && !it.address.is_empty())?;
        self.uses_leader().then_some(&*leader.address)
    }

    /// A far leader makes reads slower, and writes no faster.
    fn uses_leader(&self) -> bool {
        let is_near = |leader: &v1::Leader| self.settings.distances.is_near(&leader.address);
        self.placement.wants_leader()
            && (self.settings.route.is_some() || self.leader.get().is_none_or(is_near))
    }

    /// Only a session that is about to choose a replica measures, so a short command does not.
    fn needs_distances(&self, link: &Link, now: Instant) -> bool {
        let is_off_leader = self.leader.get().is_some_and(|leader| leader.replica != link.replica);
        self.settings.route.is_none()
            && (self.placement.has_settled() || (is_off_leader && now >= self.leader.next_move()))
    }

    fn awaits_distances(&self) -> bool {
        self.survey.is_some() && !self.settings.distances.are_known()
    }

    fn better_replica(&self, link: &Link, now: Instant) -> Option<&str> {
        if self.uses_leader() || self.awaits_distances() {
            return None;
        }
        match self.placement.destination(link.replica, &self.settings.distances, now)? {
            Destination::Address(address) => Some(address),
            Destination::AnyOther => self.addresses.other_replica(),
        }
    }

    pub(super) fn learn_members(&mut self, members: &[v1::Member]) {
        if !members.is_empty() {
            self.addresses.update_members(members);
            let addresses = members.iter().map(|member| &*member.client_address);
            self.settings.distances.learn_members(addresses.filter(|address| !address.is_empty()));
            self.placement.learn_members(members, &mut self.random);
        }
    }

    /// To be called when a replica has answered a keep-alive with a lease.
    pub(super) fn lease_extended(&mut self, lease_ms: u32, now: Instant) {
        if let (Some(link), Some(sent)) = (&self.link, self.lease.last_keep_alive()) {
            self.placement.answered(now - sent, link.connected_in, lease_ms > link.usual_lease_ms);
        }
        self.lease.extended(Duration::from_millis(lease_ms.into()), now);
        self.view.lock().lease_until = self.lease.until();
    }

    /// The address at which to look for a replica that reaches a leader, and the earliest time for that. None: the
    /// present replica reaches one, or there is no other.
    fn next_search(&self) -> Option<(&str, Instant)> {
        let at = self.leader.next_search(self.lease.search_at())?;
        self.addresses.other_replica().map(|address| (address, at))
    }

    fn wants_link(&self) -> bool {
        let stays = self.end.closing_since().is_none() || self.end.insists_until().is_some();
        let has_session = self.identity.id() != 0 || self.opening.is_pending();
        (stays && (has_session || !self.watches.is_empty())) || !self.calls.is_empty()
    }

    pub(super) fn open_request(&self) -> v1::OpenSession {
        let (seen_revision, seen_timeline) = self.watches.newest_revision();
        v1::OpenSession {
            session: self.identity.id(),
            nonce: self.identity.nonce(),
            lease_ms: self.settings.lease_ms,
            client: self.settings.name.clone(),
            cell: self.identity.cell().to_owned(),
            give_up: false,
            seen_revision,
            seen_timeline,
            first_try: false,
        }
    }

    fn start_attempt(&mut self, address: String, purpose: Purpose) {
        let request = v1::OpenSession { first_try: self.identity.begin_try(), ..self.open_request() };
        let pool = self.settings.pool.clone();
        let token = self.settings.token.clone();
        let revision = request.seen_revision;
        let link = Box::pin(link::open(pool, token, address.clone(), request));
        self.attempt = Some(Attempt { link, address, purpose, revision, began: Instant::now() });
    }

    pub(super) fn cancel_attempt(&mut self) {
        self.attempt = None;
        self.hedged.clear();
    }

    pub(super) fn attempted(
        &mut self,
        attempt: &Attempt,
        result: Result<(Link, OpenReply), OpenError>,
        now: Instant,
    ) {
        match result {
            Ok((link, reply)) => self.install(attempt, link, reply, now),
            Err(OpenError::Unreachable(text)) => self.attempt_failed(attempt, text, now),
            Err(OpenError::Refused(failure)) => match failure.code() {
                Code::SessionExpired if self.identity.id() != 0 => {
                    self.expired_at(attempt.address.clone(), &failure, now)
                }
                Code::SessionExpired => {
                    // An earlier attempt opened the session, and the session has expired since. Another session needs
                    // another nonce.
                    self.identity.clear(&mut self.random);
                    self.cancel_attempt();
                    self.attempt_failed(attempt, failure.message, now);
                }
                code if is_transient(code) => {
                    self.attempt_failed(attempt, failure.message, now);
                    self.reconnect.asked_to_wait(now, Duration::from_millis(failure.retry_after_ms.into()));
                }
                _ => self.attempt_refused(attempt, failure, now),
            },
        }
    }

    /// A single replica may be misconfigured. So the client counts as refused only when all replicas refuse it.
    fn attempt_refused(&mut self, attempt: &Attempt, failure: v1::Failure, now: Instant) {
        self.attempt_failed(attempt, failure.message.clone(), now);
        if attempt.purpose != Purpose::Connect {
            return;
        }
        self.addresses.note_refusal(&attempt.address, failure.message.clone());
        match self.addresses.all_refuse() {
            // The refusal may concern only this session, whose number a cell that was founded again has reused.
            true if self.identity.id() != 0 => self.session_over(&failure.message, now),
            true => self.refused_for_good(&failure, now),
            false => self.opening.note_refusal(failure),
        }
    }

    fn attempt_failed(&mut self, attempt: &Attempt, text: String, now: Instant) {
        tracing::debug!(address = %attempt.address, error = %text, "the replica opened no session");
        self.addresses.note_error(&attempt.address, text);
        std::mem::take(&mut self.view.lock().listed).iter().for_each(|it| self.addresses.learn(it, 0));
        match attempt.purpose {
            Purpose::MoveToLeader => self.leader.move_failed(now),
            Purpose::Spread => {
                if self.link.as_ref().is_some_and(|link| !self.settings.distances.is_near(&link.address)) {
                    self.placement.pass_over(&attempt.address);
                }
            }
            Purpose::Hedged => {}
            Purpose::FindMajority => self.leader.search_failed(now, &mut self.random),
            Purpose::Connect => {
                self.reconnect.attempt_failed();
                self.addresses.advance();
                self.reconnect.schedule(now, self.addresses.len(), &mut self.random);
            }
        }
    }

    fn install(&mut self, attempt: &Attempt, link: Link, reply: OpenReply, now: Instant) {
        let OpenReply { opened, leader, handles, timeline, asked, lease } = reply;
        if let Err(text) = self.identity.check(&opened) {
            return self.attempt_failed(attempt, text, now);
        }
        // A later attempt may have opened the session before this one, which claims to be the first, sent its request.
        let asked =
            if attempt.purpose == Purpose::Hedged && self.identity.id() == 0 { attempt.began } else { asked };
        self.cancel_attempt();
        // This connection replaces any earlier one, so unanswered calls are sent again here.
        self.calls.connection_lost();
        self.watches.connection_lost();
        self.cache.connection_lost();
        self.watches.set_timeline(timeline);
        self.check_history(&opened, attempt.revision, now);
        self.watches.connected(opened.revision);
        self.identity.opened(&opened);
        self.calls.session_opened(opened.session);
        self.handles.session_opened(opened.session);
        self.handles.closed_among(&handles).into_iter().for_each(|handle| self.own_calls.close(handle, None));
        self.own_calls.follow_up(self.handles.reported(handles));
        self.own_calls.connected(!self.handles.is_empty(), now);
        self.addresses.set_current(&link.address, link.replica);
        self.addresses.forget_failures();
        self.placement.connected(link.replica, &link.address);
        self.learn_members(&opened.members);
        // So that the sessions of one replica do not all leave it for the same one.
        (0..self.random.random_range(0..self.addresses.len())).for_each(|_| self.addresses.advance_search());
        self.lease.opened(asked, lease, now);
        let expiry_reason = self.view.lock().expiry_reason.clone();
        *self.view.lock() = SessionView {
            session: opened.session,
            cell: opened.cell,
            cell_version: opened.cell_version,
            has_map: false,
            replica: opened.replica,
            address: link.address.clone(),
            lease_until: self.lease.until(),
            expiry_reason,
            channel: Some(link.channel.clone()),
            listed: Vec::new(),
        };
        self.doubt = Doubt::new(link.connected_in);
        self.reconnect.connected();
        self.leader.connected(now);
        self.link = Some(link);
        if let Some(leader) = leader {
            self.learn_leader(leader, now);
        }
        self.opening.succeed();
    }

    pub(super) fn drop_link(&mut self) {
        self.link = None;
        self.leader.disconnected();
        self.view.lock().channel = None;
        self.calls.connection_lost();
        self.watches.connection_lost();
        self.cache.connection_lost();
        self.lease.closed();
    }

    pub(super) fn link_lost(&mut self, text: String, now: Instant) {
        let Some(link) = &self.link else { return };
        tracing::debug!(address = %link.address, error = %text, "lost the connection");
        let leader = self.leader_elsewhere(link).map(str::to_owned);
        self.addresses.note_error(&link.address, text);
        self.reconnect.connection_lost();
        self.placement.pause(now, &mut self.random);
        self.drop_link();
        self.addresses.leave_replica();
        self.reconnect.schedule(now, self.addresses.len(), &mut self.random);
        if let Some(leader) = leader {
            self.addresses.set_current(&leader, 0);
        }
        // Its own replica may be the one that it has left for a good reason.
        self.attempt.take_if(|attempt| attempt.purpose == Purpose::Spread);
        if let Some(attempt) = &mut self.attempt {
            // The session was about to move. It still does, and the new connection replaces the lost one.
            attempt.purpose = Purpose::Connect;
            self.addresses.set_current(&attempt.address, 0);
        }
    }

    /// Sends keep-alives, and leaves a replica that is silent or grants no lease.
    pub(super) fn check_link(&mut self, now: Instant) {
        self.note_waiting(now);
        let Some(link) = &mut self.link else { return };
        // A reply to another session on the same connection shows that the replica is busy, and not gone.
        self.lease.heard(link.connection.last_heard());
        let text = match self.lease.poll(now, |due| aligned(&self.settings, due)) {
            None => return,
            Some(Action::KeepAlive) => {
                link.unsent_keep_alives += 1;
                return;
            }
            Some(Action::LeaveOverdue) => "connected, but keep-alives got no response".into(),
            Some(Action::LeaveSilent(silent)) => {
                format!("connected, but received no message for {:.1} s", silent.as_secs_f64())
            }
        };
        link.connection.retire();
        self.link_lost(text, now);
    }

    /// Notes whether the replica owes an answer.
    pub(super) fn note_waiting(&mut self, now: Instant) {
        let calls_wait = self.calls.is_awaiting_answers();
        self.doubt.set_waiting(calls_wait, now);
        self.lease.set_busy(calls_wait || self.link.as_ref().is_some_and(|link| link.awaits_watch), now);
    }

    /// When [`Session::connect`], [`Session::check_link`] or a keep-alive is due next.
    pub(super) fn connection_due(&self) -> Option<Instant> {
        match &self.link {
            Some(link) => self.link_due(link),
            None if self.attempt.is_some() => self.hedge_at(),
            None => self.wants_link().then_some(self.reconnect.next_attempt()),
        }
    }

    fn link_due(&self, link: &Link) -> Option<Instant> {
        let settled = self.attempt.is_none() && !self.end.is_ending() && self.end.refused_since().is_none();
        let may_move = settled && self.leader_elsewhere(link).is_some() && !self.awaits_distances();
        let search = self.next_search().filter(|_| settled).map(|(_, at)| at);
        let doubt = self.doubt().filter(|_| self.lookup.is_none()).map(|(_, at)| at);
        let renewal = self.lease.next_due(|due| aligned(&self.settings, due));
        [renewal, may_move.then_some(self.leader.next_move()), search, doubt].into_iter().flatten().min()
    }
}

/// Further sessions send their keep-alives a little early, at common times, so that many share a packet.
fn aligned(settings: &Settings, due: Instant) -> Instant {
    if settings.is_further { settings.pool.align(due, KEEP_ALIVE_STEP) } else { due }
}
