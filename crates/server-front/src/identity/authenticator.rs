//! Decides who a caller is, and for how long (guarantee A-2). No other code does.
//!
//! A token counts first. Without one, the certificate that the caller has shown counts, and TLS has verified it. A
//! caller without either is anonymous.
//!
//! A replica that lags may not know of a revocation yet. So a read [checks](Authenticator::check) the identity again after
//! its barrier, and a write carries the token into the log as one of its [conditions](Identity::conditions).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bramah_cell::WallClock;
use bramah_machine::internal::ACCESS_VERSION;
use bramah_machine::internal::access::{is_blank, is_superseded};
use bramah_machine::{Conditions, HISTORY_VERSION, Path, Principal, State};
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use http::header::{AUTHORIZATION, HeaderName};
use http::{HeaderMap, HeaderValue};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::CHECK_REVOKED;
use super::certificates::CertificateInfo;
use super::expiring::{Credential, ExpiringCredentials, STREAM_USE_EVERY};
use super::principals::{TokenError, TokenKey};
use super::revocation::{REVOKED_TOKENS, TokenId, TokenInfo};
use super::token_keys::TokenKeys;

/// How often an open stream looks at the clock at least, which may have been set.
const CHECK_CLOCK: Duration = Duration::from_secs(60);

/// Why a replica refuses a caller without a proof.
pub const STRANGER: &str =
    "this replica refuses anonymous callers (`require_identity`): present a client certificate or a token";

/// Gives a brief look at the state of this replica.
type ReadState = Box<dyn Fn(&mut dyn FnMut(&State)) + Send + Sync>;

/// What a replica accepts as a proof.
#[derive(Debug, Default)]
pub struct Policy {
    pub keys: Arc<TokenKeys>,
    /// Where it notes the proofs that end soon.
    pub expiring: Arc<ExpiringCredentials>,
    /// Whether callers can show certificates.
    pub by_certificate: bool,
    /// Whether callers without a proof are refused.
    pub requires_identity: bool,
    /// Whether all callers must wait until a new cell has its first ACLs.
    pub awaits_closing: AtomicBool,
}

/// Identifies callers by their tokens and certificates.
pub struct Authenticator {
    policy: Policy,
    read_state: ReadState,
    clock: WallClock,
    /// Tells open streams that some token may have ended.
    revocations: watch::Sender<()>,
}

/// Who a caller is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub principal: Principal,
    proof: Proof,
    /// The end of the proof, in seconds since 1970.
    expires: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Proof {
    None,
    /// With the start of its validity.
    Certificate {
        begins: u64,
    },
    /// With the key that has signed it.
    Token {
        id: TokenId,
        generation: u64,
        key: TokenKey,
    },
}

/// What the certificate of a connection says. It is decoded once for all requests.
pub type Certified = Result<Identity, Arc<v1::Failure>>;

impl Identity {
    pub fn anonymous() -> Self {
        Self { principal: Principal::anonymous(), proof: Proof::None, expires: None }
    }

    pub fn has_token(&self) -> bool {
        matches!(self.proof, Proof::Token { .. })
    }

    fn credential(&self) -> Credential<'_> {
        let begins = if let Proof::Certificate { begins } = self.proof { Some(begins) } else { None };
        Credential { principal: &self.principal, begins, expires: self.expires }
    }

    /// Whether this state has the revocation of its token.
    pub fn is_revoked_in(&self, state: &State) -> bool {
        matches!(&self.proof, Proof::Token { id, generation, .. }
            if state.is_revoked(&id.0) || is_superseded(state, &self.principal, *generation))
    }

    /// The conditions for a write of this caller. `version` gives that of the cell.
    pub fn conditions(&self, version: impl FnOnce() -> u32) -> Conditions {
        let mut conditions = Conditions::NONE;
        if let Proof::Token { id, generation, .. } = self.proof {
            let version = version();
            conditions.token = (version >= HISTORY_VERSION).then_some(id.0);
            conditions.token_generation = if version >= ACCESS_VERSION { generation } else { 0 };
        }
        conditions
    }
}

impl Authenticator {
    pub fn new(
        policy: Policy,
        read_state: impl Fn(&mut dyn FnMut(&State)) + Send + Sync + 'static,
        clock: WallClock,
    ) -> Authenticator {
        Authenticator { policy, read_state: Box::new(read_state), clock, revocations: watch::Sender::new(()) }
    }

    /// Whether the cell distinguishes callers at all.
    pub(crate) fn identifies_callers(&self) -> bool {
        self.policy.by_certificate || self.accepts_tokens()
    }

    /// Whether the cell has a key that verifies tokens.
    pub fn accepts_tokens(&self) -> bool {
        self.policy.keys.is_configured()
    }

    /// Who is at the other end of a connection that has shown this certificate. One without a name is anonymous, but it is
    /// a proof.
    pub fn certified(&self, certificate: Option<&[u8]>) -> Certified {
        let Some(certificate) = certificate.filter(|_| self.policy.by_certificate) else {
            return Ok(Identity::anonymous());
        };
        let refused = |why: String| Arc::new(unauthenticated(format!("the client certificate: {why}")));
        let info = CertificateInfo::of(certificate).ok_or_else(|| refused("it cannot be decoded".into()))?;
        let principal = info.user().map_or(Ok(Principal::anonymous()), Principal::named);
        let principal = principal.map_err(|refusal| refused(refusal.to_string()))?;
        // A certificate is valid through its last second.
        Ok(Identity {
            principal,
            proof: Proof::Certificate { begins: info.begins },
            expires: Some(info.expires + 1),
        })
    }

    /// The caller that shows this token on such a connection, unless the replica refuses it.
    pub fn identify(&self, token: Option<&str>, connection: &Certified) -> Result<Identity, v1::Failure> {
        self.refuse_until_closed()?;
        self.identify_monitor(token, connection)
    }

    /// Identifies a caller that only asks how the replica is, which it may before a new cell is closed.
    pub fn identify_monitor(
        &self,
        token: Option<&str>,
        connection: &Certified,
    ) -> Result<Identity, v1::Failure> {
        let identity = self.identify_anybody(token, connection)?;
        if self.is_stranger(&identity) {
            return Err(unauthenticated(STRANGER));
        }
        Ok(identity)
    }

    /// Fails while the state lacks the ACLs that the cell is to begin with (guarantee A-10).
    pub fn refuse_until_closed(&self) -> Result<(), v1::Failure> {
        if !self.policy.awaits_closing.load(Ordering::Relaxed) || !self.look(is_blank) {
            return Ok(());
        }
        let message =
            "this replica does not have the ACLs of its cell yet; a new cell waits for all its members"
                .to_owned();
        Err(v1::Failure { code: Code::Unavailable.into(), message, ..v1::Failure::default() })
    }

    pub(crate) fn note_closed(&self) {
        self.policy.awaits_closing.store(false, Ordering::Relaxed);
    }

    /// Identifies the caller of a protocol that has further proofs. That must refuse [strangers](Authenticator::is_stranger)
    /// and [early callers](Authenticator::refuse_until_closed) itself.
    pub fn identify_anybody(
        &self,
        token: Option<&str>,
        connection: &Certified,
    ) -> Result<Identity, v1::Failure> {
        let identity = match token {
            Some(token) => self.by_token(token).map_err(|error| unauthenticated(&error))?,
            None => connection.clone().map_err(|failure| (*failure).clone())?,
        };
        self.check(&identity)?;
        self.note_use(&identity);
        Ok(identity)
    }

    /// Returns whether the proof ends soon.
    fn note_use(&self, identity: &Identity) -> bool {
        if identity.proof == Proof::None {
            return false;
        }
        let now = self.clock.now_ms() / 1_000;
        self.policy.expiring.note(identity.credential(), now);
        identity.credential().ends_soon(now)
    }

    pub fn requires_identity(&self) -> bool {
        self.policy.requires_identity
    }

    /// Whether a caller lacks a proof that this replica requires.
    pub fn is_stranger(&self, identity: &Identity) -> bool {
        self.policy.requires_identity && identity.proof == Proof::None
    }

    fn by_token(&self, token: &str) -> Result<Identity, TokenError> {
        let (principal, key) = self.policy.keys.verify(token, self.clock.now_ms() / 1_000)?;
        let TokenInfo { id, expires, generation, .. } = TokenInfo::of(token)?;
        Ok(Identity { principal, proof: Proof::Token { id, generation, key }, expires })
    }

    /// Fails if the proof of an identity has ended, as far as this replica knows.
    pub fn check(&self, identity: &Identity) -> Result<(), v1::Failure> {
        let principal = || identity.principal.clone();
        let ago_s = identity.expires.and_then(|expires| (self.clock.now_ms() / 1_000).checked_sub(expires));
        let error = match (&identity.proof, ago_s) {
            (Proof::Token { .. }, Some(ago_s)) => TokenError::Expired { principal: principal(), ago_s },
            (Proof::Token { .. }, _) if self.look(|state| identity.is_revoked_in(state)) => {
                let revoked = unauthenticated(TokenError::Revoked { principal: principal() });
                return Err(v1::Failure { reason: v1::failure::Reason::TokenRevoked.into(), ..revoked });
            }
            (Proof::Token { key, .. }, _) if !self.policy.keys.contains(key) => TokenError::WrongKey,
            (_, Some(_)) => {
                let name = principal();
                return Err(unauthenticated(format!(
                    "the certificate of {name} has expired; connect with a new one"
                )));
            }
            (_, None) => return Ok(()),
        };
        Err(unauthenticated(&error))
    }

    /// Completes when the proof of an identity ends; never for a caller without one.
    pub async fn until_ended(&self, identity: &Identity) -> v1::Failure {
        if identity.proof == Proof::None {
            return std::future::pending().await;
        }
        // Boxed, so that the streams of anonymous callers stay small.
        Box::pin(async {
            let mut revocations = self.revocations.subscribe();
            loop {
                if let Err(failure) = self.check(identity) {
                    return failure;
                }
                let ends_ms = identity.expires.map_or(u64::MAX, |expires| expires.saturating_mul(1_000));
                let left = Duration::from_millis(ends_ms.saturating_sub(self.clock.now_ms()));
                let pause =
                    if self.note_use(identity) { Duration::from_secs(STREAM_USE_EVERY) } else { CHECK_CLOCK };
                let _ = timeout(left.min(pause), revocations.changed()).await;
            }
        })
        .await
    }

    /// Wakes open streams when a token is revoked, a key is removed, or the clock jumps ahead. Their clients can then try
    /// other replicas. Returns at once if there are no tokens.
    pub async fn follow_revocations(&self) {
        let path = Path::parse(REVOKED_TOKENS).expect("a valid name");
        let mut known = None;
        let mut last_ms = self.clock.now_ms();
        while self.accepts_tokens() {
            let revision = self.look(|state| state.node(&path).map(|node| node.modified_revision));
            let now = Some((revision, self.policy.keys.current()));
            let before_ms = std::mem::replace(&mut last_ms, self.clock.now_ms());
            if now != known || Duration::from_millis(last_ms.saturating_sub(before_ms)) > CHECK_CLOCK {
                known = now;
                self.revocations.send_replace(());
            }
            sleep(CHECK_REVOKED).await;
        }
    }

    fn look<R: Default>(&self, look: impl Fn(&State) -> R) -> R {
        let mut result = R::default();
        (self.read_state)(&mut |state| result = look(state));
        result
    }
}

/// The token in `authorization: Bearer <token>`, if the request has this header.
pub(crate) fn bearer_token(headers: &HeaderMap) -> Result<Option<&str>, v1::Failure> {
    let malformed = |why| unauthenticated(TokenError::Malformed(why));
    let mut shown = headers.get_all(AUTHORIZATION).iter();
    let Some(shown_first) = shown.next() else { return Ok(None) };
    if shown.next().is_some() {
        return Err(malformed("there are two `authorization` headers"));
    }
    let text = shown_first.to_str().map_err(|_| malformed("it is not ASCII"))?;
    match text.split_once(' ') {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => Ok(Some(token.trim())),
        _ => Err(malformed("`authorization` must be `Bearer`, a space and the token")),
    }
}

/// The same for the HTTP API, where a password is for a reverse proxy. gRPC must refuse one: a proxy for a cell passes on
/// each call with this header, and the certificate of the proxy would count then.
pub fn http_token(headers: &HeaderMap) -> Result<Option<&str>, v1::Failure> {
    let is_password =
        |value: &HeaderValue| value.as_bytes().get(..6).is_some_and(|it| it.eq_ignore_ascii_case(b"basic "));
    if headers.get(AUTHORIZATION).is_some_and(is_password) { Ok(None) } else { bearer_token(headers) }
}

/// The token of a call in etcd's protocol, whose clients have several ways to send one.
pub fn etcd_token(headers: &HeaderMap) -> Option<&str> {
    static NAMES: [HeaderName; 4] = [
        HeaderName::from_static("token"),
        HeaderName::from_static("grpc-metadata-token"),
        AUTHORIZATION,
        HeaderName::from_static("grpc-metadata-authorization"),
    ];
    let mut shown = NAMES.iter().filter_map(|name| headers.get(name)?.to_str().ok());
    let token = shown.find(|text| !text.starts_with("Basic "))?.trim_start_matches("Bearer ").trim();
    (!token.is_empty()).then_some(token)
}

fn unauthenticated(why: impl ToString) -> v1::Failure {
    v1::Failure { code: Code::Unauthenticated.into(), message: why.to_string(), ..v1::Failure::default() }
}

/// Compares two secrets in constant time, so that the duration does not reveal where they differ.
pub fn same_secret(one: &[u8], other: &[u8]) -> bool {
    let differ = one.iter().zip(other).fold(0, |differ, (one, other)| differ | (one ^ other));
    one.len() == other.len() && std::hint::black_box(differ) == 0
}

#[cfg(test)]
mod tests {
    use bramah_machine::{Command, Moment, Request, SetContents};
    use parking_lot::Mutex;
    use tokio::time::Instant;

    use super::*;
    use crate::identity::authority::Authority;
    use crate::identity::revocation::revoke;

    const DAY: Duration = Duration::from_secs(86_400);

    fn key() -> TokenKey {
        TokenKey::new(&[1; 32]).expect("long enough")
    }

    fn policy(key: Option<TokenKey>) -> Policy {
        Policy { keys: Arc::new(TokenKeys::of(key)), by_certificate: true, ..Policy::default() }
    }

    /// Its clock begins now, and follows the time of the test.
    fn authenticator(policy: Policy, state: &Arc<Mutex<State>>) -> Arc<Authenticator> {
        let (began, began_ms) = (Instant::now(), WallClock::system().now_ms());
        let clock = WallClock::from_fn(move || began_ms + began.elapsed().as_millis() as u64);
        let state = Arc::clone(state);
        Arc::new(Authenticator::new(policy, move |look| look(&state.lock()), clock))
    }

    fn by_headers(authenticator: &Authenticator, values: &[&str]) -> Result<Identity, v1::Failure> {
        let headers = values.iter().map(|value| (AUTHORIZATION, value.parse().expect("ASCII"))).collect();
        authenticator.identify(http_token(&headers)?, &Ok(Identity::anonymous()))
    }

    fn certificate(name: &str) -> Vec<u8> {
        let (authority, _) = Authority::create("test", 2 * DAY).expect("an authority");
        let signed = authority.sign_user(name, DAY).expect("signed");
        x509_parser::pem::parse_x509_pem(signed.certificate.as_bytes()).expect("PEM").1.contents
    }

    /// Guarantee A-2.
    #[tokio::test]
    async fn a_caller_is_who_its_token_says() {
        let with = |key| authenticator(policy(key), &Arc::default());
        let token = |expires| key().create("ann", expires).expect("a name");
        let open = with(Some(key()));
        for headers in [&[][..], &["Basic YTpi"]] {
            assert_eq!(by_headers(&open, headers), Ok(Identity::anonymous()));
        }
        for scheme in ["Bearer", "bearer", "BEARER"] {
            let identity = by_headers(&open, &[&format!("{scheme} {}", token(None))]).expect("good");
            assert_eq!(identity.principal.name(), "ann");
        }
        let (good, over) = (format!("Bearer {}", token(None)), format!("Bearer {}", token(Some(5_000))));
        for (refused, why) in [
            (by_headers(&open, &[&over]), "expired"),
            (by_headers(&open, &[&good, &good]), "two `authorization` headers"),
            (by_headers(&open, &["Bearer"]), "must be `Bearer`"),
            (by_headers(&open, &["Bearer x"]), "damaged"),
            (by_headers(&with(None), &[&good]), "no token key"),
            (
                by_headers(&with(TokenKey::new(&[2; 32]).ok()), &[&good]),
                "not signed with the key of this cell",
            ),
        ] {
            let failure = refused.expect_err(why);
            assert_eq!(failure.code(), Code::Unauthenticated);
            assert!(failure.message.contains(why), "{}", failure.message);
        }
    }

    /// Guarantee A-4: a certificate names its user, unless a token does.
    #[tokio::test]
    async fn a_caller_without_a_token_is_who_its_certificate_says() {
        let strict =
            authenticator(Policy { requires_identity: true, ..policy(Some(key())) }, &Arc::default());
        let ann = strict.certified(Some(&certificate("ann")));
        let name = |token| strict.identify(token, &ann).expect("identified").principal.name().to_owned();
        let token = key().create("ben", None).expect("a name");
        assert_eq!([name(None), name(Some(&token))], ["ann", "ben"]);
        assert!(strict.identify(None, &strict.certified(None)).is_err());
        let plain = authenticator(Policy::default(), &Arc::default());
        assert_eq!(plain.certified(Some(&certificate("ann"))), Ok(Identity::anonymous()));
        assert!(strict.identifies_callers() && !plain.identifies_callers());
    }

    /// Guarantee A-7.
    #[tokio::test(start_paused = true)]
    async fn a_stream_ends_when_its_token_or_certificate_expires() {
        for by_token in [true, false] {
            let (open, began) = (authenticator(policy(Some(key())), &Arc::default()), Instant::now());
            let token =
                key().create("ann", Some(open.clock.now_ms() / 1_000 + DAY.as_secs())).expect("a name");
            let connection = open.certified(Some(&certificate("ann")));
            let identity = open.identify(by_token.then_some(&token), &connection).expect("it is valid");
            assert!(open.until_ended(&identity).await.message.contains("expired"));
            assert!(began.elapsed().abs_diff(DAY) < CHECK_CLOCK);
            assert!(open.identify(by_token.then_some(&token), &connection).is_err());
        }
    }

    /// Guarantee A-15: a watch may last for days without a further call.
    #[tokio::test(start_paused = true)]
    async fn an_open_stream_counts_as_a_use_of_its_credential() {
        let open = authenticator(policy(Some(key())), &Arc::default());
        let now = || open.clock.now_ms() / 1_000;
        let expires = now() + 8 * DAY.as_secs();
        let identity =
            open.identify(Some(&key().create("ann", Some(expires)).expect("a name")), &open.certified(None));
        assert!(open.policy.expiring.ends(now()).is_empty());
        timeout(2 * DAY, open.until_ended(&identity.expect("it is valid"))).await.expect_err("it goes on");
        assert_eq!(open.policy.expiring.ends(now()), [expires]);
    }

    /// Follows revocations, and returns a stream of this token that has lasted for a while.
    async fn stream(open: &Arc<Authenticator>, token: &str) -> tokio::task::JoinHandle<v1::Failure> {
        let identity = by_headers(open, &[&format!("Bearer {token}")]).expect("a good token");
        let (following, streaming) = (Arc::clone(open), Arc::clone(open));
        tokio::spawn(async move { following.follow_revocations().await });
        let stream = tokio::spawn(async move { streaming.until_ended(&identity).await });
        sleep(CHECK_REVOKED * 3).await;
        assert!(!stream.is_finished());
        stream
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_ends_soon_after_the_clock_has_jumped_past_its_token() {
        let now_ms = Arc::new(Mutex::new(0));
        let clock = Arc::clone(&now_ms);
        let clock = WallClock::from_fn(move || *clock.lock());
        let open = Arc::new(Authenticator::new(policy(Some(key())), |look| look(&State::new()), clock));
        let stream = stream(&open, &key().create("ann", Some(DAY.as_secs())).expect("a name")).await;
        *now_ms.lock() = 2 * DAY.as_millis() as u64;
        timeout(CHECK_REVOKED * 2, stream).await.expect("it is woken").expect("no panic");
    }

    /// Guarantee A-7.
    #[tokio::test(start_paused = true)]
    async fn a_revoked_token_is_refused() {
        let (token, state) = (key().create("ann", None).expect("a name"), Arc::default());
        let open = authenticator(policy(Some(key())), &state);
        let stream = stream(&open, &token).await;
        let contents = revoke("", TokenInfo::of(&token).expect("a token").id, None, "ann", 0).into();
        let path = Path::parse(REVOKED_TOKENS).expect("a name");
        let command =
            Command::SetContents(SetContents { path, contents, if_generation: None, parents: true });
        let request = Request { identity: bramah_machine::Identity::Anonymous, command };
        state.lock().apply(request, Moment { time_ms: 1, term: 1 }, &mut Vec::new()).expect("it is written");
        let failure = timeout(CHECK_REVOKED * 2, stream).await.expect("it ends").expect("no panic");
        assert!(failure.message.contains("the token of ann was revoked"), "{}", failure.message);
        assert_eq!(failure.reason(), v1::failure::Reason::TokenRevoked);
        assert_eq!(by_headers(&open, &[&format!("Bearer {token}")]), Err(failure));
    }

    /// Guarantee A-7: whoever has stolen a key cannot go on after it was removed.
    #[tokio::test(start_paused = true)]
    async fn a_stream_ends_when_the_key_of_its_token_is_removed() {
        use std::os::unix::fs::PermissionsExt;
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("old");
        std::fs::write(&file, [1; 32]).expect("written");
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).expect("it is mine");
        let keys = Arc::new(TokenKeys::read(None, Some(folder.path())).expect("good keys"));
        tokio::spawn(Arc::clone(&keys).follow(Arc::new(bramah_cell::disk::RealDisk)));
        let open = authenticator(Policy { keys, ..Policy::default() }, &Arc::default());
        let stream = stream(&open, &key().create("ann", None).expect("a name")).await;
        std::fs::remove_file(&file).expect("removed");
        timeout(CHECK_CLOCK / 2, stream).await.expect("the folder is read again").expect("no panic");
    }

    #[test]
    fn secrets_are_compared_whole() {
        assert!(same_secret(&[1; 16], &[1; 16]));
        assert!(!same_secret(&[1; 16], &[1; 15]) && !same_secret(&[], &[1; 16]));
        for place in 0..16 {
            let mut other = [1; 16];
            other[place] = 0;
            assert!(!same_secret(&[1; 16], &other));
        }
    }

    #[test]
    fn grpc_takes_no_password_for_the_absence_of_a_token() {
        let headers = HeaderMap::from_iter([(AUTHORIZATION, HeaderValue::from_static("Basic YTpi"))]);
        assert!(bearer_token(&headers).is_err());
    }
}
