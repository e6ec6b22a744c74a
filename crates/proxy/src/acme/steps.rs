//! The steps by which the holder of the lock gets a certificate (RFC 8555, RFC 9773).
//!
//! Each step reads the record of its host, makes a few calls to the authority, and writes the record. None waits for a validation,
//! so a wrong host delays no other, and a successor continues where this proxy has stopped.

use std::cell::Cell;

use bramah_balance::key_of;
use bramah_client::{Client, Error, Guard, Sequencer, TxnOp};
use bramah_routes::internal::{self, Certificate, Challenge, Record, Renewal, file_of_further};
use instant_acme::{
    Account, CertificateIdentifier, ChallengeStatus, ChallengeType, Identifier, NewAccount, NewOrder, Order,
    OrderStatus,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use tokio::sync::Mutex;

use super::authority::{Authority, DEMANDED_PAUSE};
use super::schedule::{self, Task};
use super::trouble::Trouble;
use crate::store::{Store, chain_of, stored};

/// An order that is still pending after so many seconds is given up.
const ORDER_LIMIT: u64 = 1_800;
/// After so many outages in a row, the fault may be this proxy's, and another one gets the lock.
const OUTAGES_BEFORE_YIELDING: u32 = 3;
/// Proxies of 0.1.1 order under this lock, whichever authority they have.
const RELEASED_LOCK: &str = ".lock";
const MAX_ERROR_CHARS: usize = 1_000;

/// The name of the file with the account at the authority that has this directory.
pub(super) fn file_of_account(directory: &str) -> String {
    format!(".account-{:016x}", key_of(directory.as_bytes()))
}

/// The name of the lock whose holder orders from the authority that has this directory.
pub(super) fn file_of_lock(directory: &str) -> String {
    format!(".lock-{:016x}", key_of(directory.as_bytes()))
}

pub(super) struct Orderer<'a> {
    pub(super) client: &'a Client,
    pub(super) store: &'a Store,
    pub(super) authority: &'a Authority,
    pub(super) lock: &'a Sequencer,
    pub(super) account: Mutex<Option<Account>>,
}

impl Orderer<'_> {
    fn directory(&self) -> &str {
        &self.authority.settings.directory
    }

    fn is_foreign(&self, record: &Record) -> bool {
        record.authority().is_some_and(|it| it != self.directory())
    }

    /// The file with this authority's record for a host. No authority writes into that of another.
    pub(super) fn file_of(&self, host: &str) -> String {
        let records = self.store.records.load();
        let further = file_of_further(host, key_of(self.directory().as_bytes()));
        let is_taken = records.get(host).is_some_and(|record| self.is_foreign(record));
        if is_taken || records.contains_key(&further) { further } else { host.to_owned() }
    }

    /// Deletes the errors and the expired certificates of authorities that no proxy has any more.
    pub(super) async fn forget_abandoned(&self) -> Result<(), Error> {
        let is_useless = |record: &Record| {
            self.is_foreign(record)
                && record.certificate.as_ref().is_none_or(|it| it.not_after <= self.authority.now())
        };
        let records = self.store.records.load_full();
        if !records.values().any(|record| is_useless(record)) {
            return Ok(());
        }
        let locks = self.client.lock_page().below(&*self.store.directory).await?.locks;
        let is_held = |file: &str| locks.iter().any(|lock| lock.path.ends_with(file));
        let is_abandoned = |record: &Record| {
            is_useless(record)
                && !is_held(RELEASED_LOCK)
                && !record.authority().is_some_and(|it| is_held(&file_of_lock(it)))
        };
        for (file, record) in records.iter() {
            if is_abandoned(record) {
                let filed = self.store.get(self.client, file).await?;
                if filed.record == **record {
                    self.store.delete(self.client, file, &filed, self.lock).await?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn due(&self, host: &str, record: &Record, is_listed: bool) -> Option<Task> {
        let now = self.authority.now();
        schedule::due(
            record,
            self.directory(),
            is_listed && !self.store.certificates.is_given(host, now),
            now,
        )
    }

    /// Does what is due for a host. What the authority does wrong goes into the record.
    pub(super) async fn step(&self, host: &str, is_listed: bool) -> Result<(), Trouble> {
        let file = &self.file_of(host);
        let mut filed = self.store.get(self.client, file).await?;
        match self.due(host, &filed.record, is_listed).filter(|_| !self.is_foreign(&filed.record)) {
            None => return Ok(()),
            Some(Task::Forget) => {
                return Ok(self.store.delete(self.client, file, &filed, self.lock).await.map(drop)?);
            }
            Some(_) => {}
        }
        let before = filed.record.clone();
        let advancing =
            async { (self.advance(host, &mut filed.record).await, DEMANDED_PAUSE.with(Cell::get)) };
        match DEMANDED_PAUSE.scope(Cell::new(None), advancing).await {
            (Ok(()), _) => {}
            (Err(trouble @ (Trouble::Cell(_) | Trouble::ForeignKey)), _) => return Err(trouble),
            (Err(trouble), pause) => self.set_back(host, &mut filed.record, &trouble, pause).await?,
        }
        if filed.record != before {
            self.store.put(self.client, file, &filed, Some(self.lock)).await?;
        }
        match filed.record.setback.filter(|it| before.setback.as_ref() != Some(it)) {
            Some(setback) if setback.outages >= OUTAGES_BEFORE_YIELDING => Err(Trouble::Unreachable),
            _ => Ok(()),
        }
    }

    async fn set_back(
        &self,
        host: &str,
        record: &mut Record,
        trouble: &Trouble,
        pause: Option<u64>,
    ) -> Result<(), Error> {
        if !matches!(trouble, Trouble::Unavailable(_)) {
            record.order = None;
        }
        if matches!(trouble, Trouble::UnknownAccount) && self.account.lock().await.take().is_some() {
            self.guarded(TxnOp::set(self.account_path(), "")).await?;
        }
        let now = self.authority.now();
        let mut error: String = trouble.to_string().chars().take(MAX_ERROR_CHARS).collect();
        if let (Trouble::Unavailable(_), Some(name)) = (trouble, &self.authority.settings.proxy_name) {
            error += &format!(" (from the proxy on {name})");
        }
        let setback = schedule::setback(
            record.setback.take(),
            matches!(trouble, Trouble::Refused(_)),
            error,
            pause,
            now,
        );
        tracing::warn!(
            host,
            error = setback.error,
            retry_in_seconds = setback.retry_at - now,
            "cannot get a certificate"
        );
        record.setback = Some(internal::Setback { authority: Some(self.directory().to_owned()), ..setback });
        Ok(())
    }

    async fn advance(&self, host: &str, record: &mut Record) -> Result<(), Trouble> {
        let account = self.account().await?;
        // Only now is the authority's time certain to be known.
        match schedule::due(record, self.directory(), true, self.authority.now()) {
            Some(Task::Order) => self.place(&account, host, record).await,
            Some(Task::Continue) => self.proceed(&account, host, record).await,
            Some(Task::Ask) => {
                self.ask(&account, record).await;
                Ok(())
            }
            Some(Task::Forget) | None => Ok(()),
        }
    }

    fn account_path(&self) -> String {
        self.store.path(&file_of_account(self.directory()))
    }

    async fn guarded(&self, operation: TxnOp) -> Result<(), Error> {
        self.client.txn().when([Guard::held(self.lock)]).then([operation]).commit().await.map(drop)
    }

    /// The account that all proxies share, which is created if there is none.
    pub(super) async fn account(&self) -> Result<Account, Trouble> {
        if let Some(account) = &*self.account.lock().await {
            return Ok(account.clone());
        }
        // The directory is fetched without the lock, so that an authority that hangs is waited for only once.
        let builder = || Account::builder_with_http(Box::new(self.authority.clone()));
        if let Some(credentials) = self.credentials().await? {
            let account = builder().from_credentials(credentials).await?;
            return Ok(self.account.lock().await.insert(account).clone());
        }
        let mut known = self.account.lock().await;
        if let Some(account) = &*known {
            return Ok(account.clone());
        }
        let contact = format!("mailto:{}", self.authority.settings.contact);
        let new =
            NewAccount { contact: &[&contact], terms_of_service_agreed: true, only_return_existing: false };
        let (account, credentials) = builder().create(&new, self.directory().to_owned(), None).await?;
        let sealed =
            self.store.key.seal(&serde_json::to_vec(&credentials).map_err(instant_acme::Error::from)?)?;
        self.guarded(TxnOp::set_with_parents(self.account_path(), sealed)).await?;
        Ok(known.insert(account).clone())
    }

    async fn credentials(&self) -> Result<Option<instant_acme::AccountCredentials>, Trouble> {
        let sealed = match self.client.get(self.account_path()).await {
            Err(Error::NotFound { .. }) => return Ok(None),
            file => file?.contents,
        };
        let open = || serde_json::from_slice(&self.store.key.open(str::from_utf8(&sealed).ok()?)?).ok();
        if sealed.is_empty() { Ok(None) } else { open().map(Some).ok_or(Trouble::ForeignKey) }
    }

    async fn place(&self, account: &Account, host: &str, record: &mut Record) -> Result<(), Trouble> {
        let names = [Identifier::Dns(host.to_owned())];
        let key = self.store.key.seal(&KeyPair::generate()?.serialize_der())?;
        let is_own = record.renewal.as_ref().is_some_and(|it| it.authority == self.directory());
        let replacing = match record.certificate.as_ref().filter(|_| is_own).and_then(identifier) {
            Some(previous) => Some(account.new_order(&NewOrder::new(&names).replaces(previous)).await),
            None => None,
        };
        let order = match replacing {
            // An order that was lost in a take-over or a restore may have replaced it already.
            None | Some(Err(instant_acme::Error::Api(_) | instant_acme::Error::Unsupported(_))) => {
                account.new_order(&NewOrder::new(&names)).await?
            }
            Some(order) => order?,
        };
        tracing::info!(host, "ordered a certificate");
        let authority = self.directory().to_owned();
        let url = order.url().to_owned();
        let placed_at = self.authority.now();
        record.order = Some(internal::Order { authority, url, placed_at, key, challenge: None });
        Ok(())
    }

    async fn proceed(&self, account: &Account, host: &str, record: &mut Record) -> Result<(), Trouble> {
        let Some(mut own) = record.order.clone().filter(|it| it.authority == self.directory()) else {
            record.order = None;
            return Ok(());
        };
        let key = self.store.key.open(&own.key).ok_or(Trouble::ForeignKey)?;
        let mut order = account.order(own.url.clone()).await?;
        if order.state().status == OrderStatus::Ready {
            let mut request = CertificateParams::new([host.to_owned()])?;
            request.distinguished_name = DistinguishedName::new();
            order.finalize_csr(request.serialize_request(&KeyPair::try_from(key)?)?.der()).await?;
        }
        match order.state().status {
            OrderStatus::Valid => return self.collect(host, &mut order, own.key, record).await,
            OrderStatus::Pending | OrderStatus::Invalid => prove(&mut order, &mut own.challenge).await?,
            OrderStatus::Ready | OrderStatus::Processing => {}
        }
        if self.authority.now() > own.placed_at + ORDER_LIMIT {
            return Err(Trouble::Refused("the authority has not finished the order in half an hour".into()));
        }
        record.order = Some(own);
        Ok(())
    }

    async fn collect(
        &self,
        host: &str,
        order: &mut Order,
        key: String,
        record: &mut Record,
    ) -> Result<(), Trouble> {
        let Some(text) = order.certificate().await? else { return Ok(()) };
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
        let fits = |it: &Certificate| {
            it.names.iter().any(|name| name == host) && self.store.key.present(it, true).is_some()
        };
        let certificate = chain.ok().and_then(|chain| stored(&chain, key)).filter(fits);
        let certificate = certificate.ok_or_else(|| {
            Trouble::Refused("the authority has sent a certificate for another host or key".into())
        })?;
        tracing::info!(host, "got a certificate");
        *record = record.replaced(Some(certificate.clone()), self.authority.now());
        let at = schedule::renew_at(&certificate, record.stored_at, None);
        record.renewal = Some(Renewal { authority: self.directory().to_owned(), at, ask_at: 0 });
        Ok(())
    }

    /// Without advice, the plan stays as it is.
    async fn ask(&self, account: &Account, record: &mut Record) {
        let (Some(certificate), Some(renewal)) = (&record.certificate, &mut record.renewal) else { return };
        let advice = match identifier(certificate) {
            Some(identifier) => account.renewal_info(&identifier).await.ok(),
            None => None,
        };
        if let Some((info, _)) = &advice {
            let [start, end] = [info.suggested_window.start, info.suggested_window.end]
                .map(|it| it.unix_timestamp().try_into().unwrap_or(0));
            renewal.at = schedule::renew_at(certificate, record.stored_at, Some(start..end));
        }
        renewal.ask_at = schedule::ask_at(advice.and(DEMANDED_PAUSE.with(Cell::get)), self.authority.now());
    }
}

/// The challenge goes into the record first. Only the next step, which finds it there, asks the authority to validate it.
async fn prove(order: &mut Order, published: &mut Option<Challenge>) -> Result<(), Trouble> {
    let has_failed = order.state().status == OrderStatus::Invalid;
    let problem = order.state().error.clone();
    if let Some(mut authorization) = order.authorizations().next().await.transpose()? {
        if let Some(problem) =
            authorization.challenges.iter().find_map(|it| it.error.as_ref()).filter(|_| has_failed)
        {
            let detail = problem.detail.as_deref().unwrap_or("no reason was given");
            return Err(Trouble::Refused(format!(
                "the validation failed: {detail}; check that the DNS name and port 80 of this host lead to the proxies"
            )));
        }
        let offered = authorization.challenge(ChallengeType::Http01);
        let mut offered =
            offered.ok_or_else(|| Trouble::Refused("the authority offers no challenge over HTTP".into()))?;
        let challenge = Challenge {
            token: offered.token.clone(),
            answer: offered.key_authorization().as_str().to_owned(),
        };
        if published.replace(challenge.clone()) == Some(challenge)
            && offered.status == ChallengeStatus::Pending
            && !has_failed
        {
            offered.set_ready().await?;
        }
    }
    let reason = || problem.and_then(|it| it.detail).unwrap_or_else(|| "no reason was given".into());
    if has_failed { Err(Trouble::Refused(format!("the order has failed: {}", reason()))) } else { Ok(()) }
}

fn identifier(certificate: &Certificate) -> Option<CertificateIdentifier<'static>> {
    Some(CertificateIdentifier::try_from(chain_of(certificate)?.first()?).ok()?.into_owned())
}
