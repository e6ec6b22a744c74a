//! Decides who a caller is (guarantee A-2). No other code does.
//!
//! A token counts first. Without one, the certificate that the caller has shown counts, and TLS has verified it. A
//! caller without either is anonymous.

use std::sync::Arc;
use std::time::Duration;

use bramah_cell::WallClock;
use bramah_machine::Principal;
use bramah_wire::transport::Caller;
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use http::HeaderMap;
use http::header::AUTHORIZATION;

use super::translate;
use crate::certificates::CertificateInfo;
use crate::principals::{TokenError, TokenKey};
use crate::revocation::{RevokedTokens, TokenId, TokenInfo};
use crate::token_keys::TokenKeys;

/// How often an open stream checks whether its token is still accepted.
const CHECK_REVOKED: Duration = Duration::from_secs(5);

/// Identifies callers by their tokens and certificates.
#[derive(Clone, Debug)]
pub(crate) struct Authenticator {
    keys: Arc<TokenKeys>,
    revoked: Arc<RevokedTokens>,
    /// Whether callers can show certificates.
    by_certificate: bool,
    clock: WallClock,
}

/// Who a caller is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) principal: Principal,
    /// The token that proves it, if one does, and the key that has signed it.
    token: Option<(TokenId, TokenKey)>,
}

impl Identity {
    pub(crate) fn has_token(&self) -> bool {
        self.token.is_some()
    }

    pub(crate) fn without_token(principal: Principal) -> Self {
        Self { principal, token: None }
    }
}

impl Authenticator {
    pub(crate) fn new(
        keys: Arc<TokenKeys>,
        revoked: RevokedTokens,
        by_certificate: bool,
        clock: WallClock,
    ) -> Authenticator {
        Authenticator { keys, revoked: Arc::new(revoked), by_certificate, clock }
    }

    /// Whether the cell distinguishes callers at all.
    pub(crate) fn identifies_callers(&self) -> bool {
        self.by_certificate || self.keys.is_configured()
    }

    /// The sender of a request.
    pub(crate) fn principal_of<T>(&self, request: &tonic::Request<T>) -> Result<Principal, v1::Failure> {
        self.identify(request).map(|identity| identity.principal)
    }

    /// The same as [`Authenticator::principal_of`], for requests that take long. See
    /// [`Authenticator::until_revoked`].
    pub(crate) fn identify<T>(&self, request: &tonic::Request<T>) -> Result<Identity, v1::Failure> {
        let token = bearer_token(request.metadata().as_ref())?;
        self.identify_by(token, request.extensions().get())
    }

    /// Whether the cell has a key that verifies tokens.
    pub(crate) fn accepts_tokens(&self) -> bool {
        self.keys.is_configured()
    }

    /// The caller that shows this token on this connection.
    pub(crate) fn identify_by(
        &self,
        token: Option<&str>,
        caller: Option<&Caller>,
    ) -> Result<Identity, v1::Failure> {
        if let Some(token) = token {
            return self.by_token(token).map_err(|error| refused(&error));
        }
        match caller.and_then(|caller| caller.certificate.as_deref()).filter(|_| self.by_certificate) {
            Some(certificate) => by_certificate(certificate).map(Identity::without_token),
            None => Ok(Identity::without_token(Principal::anonymous())),
        }
    }

    fn by_token(&self, token: &str) -> Result<Identity, TokenError> {
        let (principal, key) = self.keys.verify(token, self.clock.now_ms() / 1_000)?;
        let id = TokenInfo::of(token)?.id;
        match self.revoked.contains(id) {
            true => Err(TokenError::Revoked { principal }),
            false => Ok(Identity { principal, token: Some((id, key)) }),
        }
    }

    /// Completes when the token of a caller was revoked, or its key removed; never for a caller without a token.
    pub(crate) async fn until_revoked(self, identity: Option<Identity>) {
        let Some((token, key)) = identity.and_then(|identity| identity.token) else {
            return std::future::pending().await;
        };
        while !self.revoked.contains(token) && self.keys.contains(&key) {
            tokio::time::sleep(CHECK_REVOKED).await;
        }
    }
}

fn by_certificate(certificate: &[u8]) -> Result<Principal, v1::Failure> {
    let refused = |why: String| translate::failure(Code::Unauthenticated, why);
    let info = CertificateInfo::of(certificate);
    let name = info.as_ref().and_then(CertificateInfo::user);
    let name = name.ok_or_else(|| refused("the certificate of the client contains no name".into()))?;
    Principal::named(name).map_err(|refusal| refused(format!("the certificate of the client: {refusal}")))
}

/// The token in `authorization: Bearer <token>`, if the request has this header.
pub(crate) fn bearer_token(headers: &HeaderMap) -> Result<Option<&str>, v1::Failure> {
    let malformed = |why| refused(&TokenError::Malformed(why));
    let mut shown = headers.get_all(AUTHORIZATION).iter();
    let Some(shown_first) = shown.next() else { return Ok(None) };
    if shown.next().is_some() {
        return Err(malformed("there are two `authorization` headers"));
    }
    let text = shown_first.to_str().map_err(|_| malformed("it is not ASCII"))?;
    token(text).map(Some).ok_or_else(|| malformed("`authorization` must be `Bearer`, a space and the token"))
}

fn token(text: &str) -> Option<&str> {
    let (scheme, token) = text.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

fn refused(error: &TokenError) -> v1::Failure {
    translate::failure(Code::Unauthenticated, error.to_string())
}

/// Compares two secrets in constant time, so that the duration does not reveal where they differ.
pub(crate) fn same_secret(one: &[u8], other: &[u8]) -> bool {
    let differ = one.iter().zip(other).fold(0, |differ, (one, other)| differ | (one ^ other));
    one.len() == other.len() && std::hint::black_box(differ) == 0
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use parking_lot::Mutex;

    use super::*;
    use crate::authority::Authority;
    use crate::revocation::revoke;

    fn authenticator(key: Option<TokenKey>) -> Authenticator {
        let keys = Arc::new(TokenKeys::of(key));
        Authenticator::new(keys, RevokedTokens::new(|| None), false, WallClock::from_fn(|| 5_000_999))
    }

    fn shown(values: &[&str]) -> tonic::Request<()> {
        let mut request = tonic::Request::new(());
        for value in values {
            request.metadata_mut().append("authorization", value.parse().expect("ASCII"));
        }
        request
    }

    /// Guarantee A-2: nobody in particular, a principal, or refused, and why.
    #[test]
    fn a_caller_is_who_its_token_says() {
        let key = TokenKey::new(&[1; 32]).expect("long enough");
        let token = |expires| key.create("ann", expires).expect("a name");
        let open = authenticator(Some(key.clone()));
        assert_eq!(open.principal_of(&shown(&[])).expect("anonymous"), Principal::anonymous());
        for scheme in ["Bearer", "bearer", "BEARER"] {
            let bearer = format!("{scheme} {}", token(Some(5_001)));
            assert_eq!(open.principal_of(&shown(&[&bearer])).expect("good").name(), "ann");
        }
        let good = format!("Bearer {}", token(None));
        let over = format!("Bearer {}", token(Some(5_000)));
        let cases = [
            (open.principal_of(&shown(&[&over])), "expired 0 s ago"),
            (open.principal_of(&shown(&[&good, &good])), "two `authorization` headers"),
            (open.principal_of(&shown(&["Basic YTpi"])), "must be `Bearer`"),
            (open.principal_of(&shown(&["Bearer"])), "must be `Bearer`"),
            (open.principal_of(&shown(&["Bearer x"])), "damaged"),
            (authenticator(None).principal_of(&shown(&[&good])), "no key for tokens"),
            (
                authenticator(TokenKey::new(&[2; 32]).ok()).principal_of(&shown(&[&good])),
                "not signed with the key of this cell",
            ),
        ];
        for (refused, why) in cases {
            let failure = refused.expect_err(why);
            assert_eq!(failure.code(), Code::Unauthenticated);
            assert!(failure.message.contains(why), "{}", failure.message);
        }
    }

    fn with_certificate(mut request: tonic::Request<()>, name: &str) -> tonic::Request<()> {
        let day = Duration::from_secs(86_400);
        let (authority, _) = Authority::create("test", day).expect("an authority");
        let signed = authority.sign_user(name, day).expect("signed");
        let (_, pem) = x509_parser::pem::parse_x509_pem(signed.certificate.as_bytes()).expect("PEM");
        let certificate = Some(Bytes::from(pem.contents));
        request.extensions_mut().insert(Caller { remote: ([127, 0, 0, 1], 9).into(), certificate });
        request
    }

    /// Guarantee A-4: a certificate names its user, unless a token does.
    #[test]
    fn a_caller_without_a_token_is_who_its_certificate_says() {
        let key = TokenKey::new(&[1; 32]).expect("long enough");
        let plain = authenticator(Some(key.clone()));
        let secure = Authenticator { by_certificate: true, ..plain.clone() };
        let name = |authenticator: &Authenticator, request| {
            authenticator.principal_of(&request).expect("identified").name().to_owned()
        };
        assert_eq!(name(&secure, with_certificate(shown(&[]), "ann")), "ann");
        let bearer = format!("Bearer {}", key.create("ben", None).expect("a name"));
        assert_eq!(name(&secure, with_certificate(shown(&[&bearer]), "ann")), "ben");
        let anonymous = plain.principal_of(&with_certificate(shown(&[]), "ann")).expect("anonymous");
        assert_eq!(anonymous, Principal::anonymous(), "this replica verifies no certificates");
        assert!(secure.identifies_callers() && !authenticator(None).identifies_callers());
    }

    /// Guarantee A-7: a revoked token is refused, and a stream that began with it ends.
    #[tokio::test(start_paused = true)]
    async fn a_revoked_token_is_refused() {
        let key = TokenKey::new(&[1; 32]).expect("long enough");
        let token = key.create("ann", None).expect("a name");
        let file = Arc::new(Mutex::new(None));
        let read = Arc::clone(&file);
        let revoked = RevokedTokens::new(move || read.lock().clone());
        let keys = Arc::new(TokenKeys::of(Some(key)));
        let open = Authenticator::new(keys, revoked, false, WallClock::from_fn(|| 0));
        let request = shown(&[&format!("Bearer {token}")]);
        let identity = open.identify(&request).expect("a good token");
        let stream = tokio::spawn(open.clone().until_revoked(Some(identity)));
        tokio::time::sleep(CHECK_REVOKED * 3).await;
        assert!(!stream.is_finished());
        let id = TokenInfo::of(&token).expect("a token").id;
        *file.lock() = Some(Bytes::from(revoke("", id, None, "ann", 0)));
        stream.await.expect("it ends");
        let failure = open.principal_of(&request).expect_err("revoked");
        assert!(failure.message.contains("the token of ann was revoked"), "{}", failure.message);
    }

    /// Guarantee A-7: whoever has stolen a key cannot go on after it was removed.
    #[tokio::test(start_paused = true)]
    async fn a_stream_ends_when_the_key_of_its_token_is_removed() {
        use std::os::unix::fs::PermissionsExt;
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("old");
        std::fs::write(&file, [1; 32]).expect("written");
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).expect("it is mine");
        let token = TokenKey::read(&file).expect("a key").create("ann", None).expect("a name");
        let keys = Arc::new(TokenKeys::read(None, Some(folder.path())).expect("good keys"));
        let following = tokio::spawn(Arc::clone(&keys).follow());
        let open = Authenticator::new(keys, RevokedTokens::new(|| None), false, WallClock::from_fn(|| 0));
        let identity = open.identify(&shown(&[&format!("Bearer {token}")])).expect("a good token");
        let stream = tokio::spawn(open.until_revoked(Some(identity)));
        tokio::time::sleep(CHECK_REVOKED * 3).await;
        assert!(!stream.is_finished());
        std::fs::remove_file(&file).expect("removed");
        let ended = tokio::time::timeout(Duration::from_secs(600), stream).await;
        ended.expect("the folder is read again").expect("it ends");
        following.abort();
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
}
