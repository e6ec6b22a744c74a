//! Encrypts private keys, so that the cell, its backups and its mirrors never see one.

use std::fmt;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bramah_client::tls::{CertificateFiles, TlsError, certificates, private_key};
use bramah_routes::internal::Certificate;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{SystemRandom, generate};
use rustls::crypto::ring::default_provider;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::certificates::{Facts, Issuer, Presented};

/// The secret with which the proxies of a table encrypt the private keys that they keep in the cell.
#[derive(Clone)]
pub struct StoreKey(Arc<LessSafeKey>);

impl fmt::Debug for StoreKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("StoreKey")
    }
}

impl StoreKey {
    /// Derives the key from at least 32 random bytes.
    pub fn new(secret: &[u8]) -> StoreKey {
        let extracted = Salt::new(HKDF_SHA256, b"bramah certificates").extract(secret);
        let key =
            extracted.expand(&[], &AES_256_GCM).unwrap_or_else(|_| unreachable!("HKDF yields 32 bytes"));
        StoreKey(Arc::new(LessSafeKey::new(UnboundKey::from(key))))
    }

    /// A random nonce, the ciphertext and its tag, in base64.
    pub(crate) fn seal(&self, plain: &[u8]) -> Result<String, rustls::Error> {
        let nonce: [u8; NONCE_LEN] =
            generate(&SystemRandom::new()).map_err(|_| rustls::Error::FailedToGetRandomBytes)?.expose();
        let mut sealed = plain.to_vec();
        let sealing =
            self.0.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut sealed);
        sealing.map_err(|_| rustls::Error::EncryptError)?;
        Ok(STANDARD.encode([&nonce[..], &sealed].concat()))
    }

    /// `None` if it was sealed with another key.
    pub(crate) fn open(&self, sealed: &str) -> Option<Vec<u8>> {
        let mut bytes = STANDARD.decode(sealed).ok()?;
        let (nonce, rest) = bytes.split_first_chunk_mut()?;
        Some(self.0.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), rest).ok()?.to_vec())
    }

    /// `None` if its key was sealed with another one, or does not belong to it.
    pub(crate) fn present(&self, certificate: &Certificate, is_ordered: bool) -> Option<Presented> {
        let chain = chain_of(certificate)?;
        let key = PrivateKeyDer::try_from(self.open(&certificate.key)?).ok()?;
        let facts = Facts::of(chain.first()?)?;
        let resolver = SingleCertAndKey::from(CertifiedKey::from_der(chain, key, &default_provider()).ok()?);
        Some(Presented { resolver: Arc::new(resolver), facts, file: None, is_ordered, issuer: Issuer::Own })
    }
}

pub(crate) fn chain_of(certificate: &Certificate) -> Option<Vec<CertificateDer<'static>>> {
    certificate.chain.iter().map(|text| STANDARD.decode(text).ok().map(CertificateDer::from)).collect()
}

/// The stored form of a chain and its sealed key.
pub(crate) fn stored(chain: &[CertificateDer<'_>], key: String) -> Option<Certificate> {
    let Facts { names, not_before, not_after } =
        Facts::of(chain.first()?).filter(|facts| !facts.names.is_empty())?;
    Some(Certificate {
        names,
        not_before,
        not_after,
        chain: chain.iter().map(|der| STANDARD.encode(der)).collect(),
        key,
    })
}

/// Reads a certificate for the cell.
///
/// # Errors
/// If a proxy could not use it.
pub fn seal_files(files: &CertificateFiles, key: &StoreKey) -> Result<Certificate, TlsError> {
    Presented::read(files)?;
    let sealed = key.seal(private_key(&files.key)?.secret_der())?;
    stored(&certificates(&files.certificates, "certificates")?, sealed).ok_or_else(|| TlsError::Invalid {
        path: files.certificates.clone(),
        problem: "has no DNS name".into(),
    })
}

/// Whether a stored certificate was sealed with this key.
pub fn opens(key: &StoreKey, certificate: &Certificate) -> bool {
    key.open(&certificate.key).is_some()
}
