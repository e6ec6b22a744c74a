//! The settings of a bucket, and the client that follows from them.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use object_store::aws::AmazonS3Builder;
use object_store::{Certificate, ClientOptions, RetryConfig};

use super::credentials::{fixed, in_file};
use super::transport::Connector;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of one request: a part over a slow line.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// A request is not tried again after this time. This is shorter than a backup waits for its reader.
const RETRY_TIMEOUT: Duration = Duration::from_secs(100);
const MAX_RETRIES: usize = 4;
/// An endpoint with this text is addressed in virtual-hosted style.
const BUCKET_IN_HOST: &str = "{bucket}";

/// The location of the backups in an object store, and the credentials to access it.
#[derive(Clone)]
#[non_exhaustive]
pub struct S3Bucket {
    /// The bucket name.
    pub name: String,
    /// The prefix of all object names, which is followed by a slash. May be empty.
    pub prefix: String,
    /// The region, such as `eu-central-1`.
    pub region: String,
    /// The URL of a store other than Amazon S3, such as `https://storage.example:9000`. With `{bucket}` in it, requests
    /// name the bucket there, and not in their path.
    pub endpoint: Option<String>,
    /// The access key ID.
    pub access_key_id: String,
    /// The secret access key.
    pub secret_access_key: String,
    /// The session token of a temporary access key.
    pub session_token: Option<String>,
    /// An AWS credentials file and the profile to use. It replaces the three fields above. The file is read for each
    /// request, so that another program can renew temporary keys.
    pub credentials_file: Option<(PathBuf, String)>,
    /// A PEM file with the store's certificate authorities, used instead of those of the system.
    pub authorities: Option<PathBuf>,
    /// How long a request is repeated while the store is overloaded or has stopped answering. By default it is only repeated
    /// a few times, which suits a caller that reports the error and tries again by itself.
    pub patience: Duration,
}

impl S3Bucket {
    /// Describes an Amazon S3 bucket in the region us-east-1.
    pub fn new(name: &str, access_key_id: &str, secret_access_key: &str) -> Self {
        Self {
            name: name.to_owned(),
            prefix: String::new(),
            region: "us-east-1".to_owned(),
            endpoint: None,
            access_key_id: access_key_id.to_owned(),
            secret_access_key: secret_access_key.to_owned(),
            session_token: None,
            credentials_file: None,
            authorities: None,
            patience: Duration::ZERO,
        }
    }
}

impl fmt::Debug for S3Bucket {
    /// Leaves the keys out.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s3://{}/{}", self.name, self.prefix)
    }
}

impl S3Bucket {
    /// Checks the settings first, because the client panics if they do not make a valid request. Blocks.
    pub(super) fn builder(&self) -> io::Result<AmazonS3Builder> {
        check_word("the bucket name", &self.name)?;
        check_word("the region", &self.region)?;
        let retry =
            RetryConfig { max_retries: MAX_RETRIES, retry_timeout: RETRY_TIMEOUT, ..RetryConfig::default() };
        // With credentials of its own, the client asks no metadata service.
        let credentials = match &self.credentials_file {
            Some((path, profile)) => in_file(path, profile)?,
            None => fixed(&self.access_key_id, &self.secret_access_key, self.session_token.as_deref())?,
        };
        let builder = AmazonS3Builder::new()
            .with_bucket_name(&self.name)
            .with_region(&self.region)
            .with_credentials(credentials)
            .with_client_options(self.client_options()?)
            .with_retry(retry)
            .with_http_connector(Connector(self.patience))
            // Not every store supports the deletion of several objects at once.
            .with_disable_bulk_delete(true);
        match &self.endpoint {
            Some(endpoint) => {
                let url = endpoint.replace(BUCKET_IN_HOST, &self.name);
                check_endpoint(&url)?;
                Ok(builder.with_virtual_hosted_style_request(url != *endpoint).with_endpoint(url))
            }
            None => Ok(builder),
        }
    }

    fn client_options(&self) -> io::Result<ClientOptions> {
        let is_plain = self.endpoint.as_ref().is_some_and(|endpoint| endpoint.starts_with("http://"));
        let options = ClientOptions::new()
            .with_connect_timeout(CONNECT_TIMEOUT)
            .with_timeout(REQUEST_TIMEOUT)
            .with_allow_http(is_plain)
            // A machine may have no certificates, and needs none in these cases.
            .with_no_system_certificates(is_plain || self.authorities.is_some());
        let Some(path) = self.authorities.as_ref().filter(|_| !is_plain) else { return Ok(options) };
        let unusable =
            |why: String| invalid(format!("the certificate authorities in {}: {why}", path.display()));
        let pem = std::fs::read(path).map_err(|error| unusable(error.to_string()))?;
        let authorities = Certificate::from_pem_bundle(&pem).map_err(|error| unusable(error.to_string()))?;
        if authorities.is_empty() {
            return Err(unusable("the file contains no PEM certificate".to_owned()));
        }
        Ok(authorities.into_iter().fold(options, ClientOptions::with_root_certificate))
    }
}

fn invalid(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, why)
}

fn check_word(what: &str, word: &str) -> io::Result<()> {
    let is_allowed = |char: char| char.is_ascii_alphanumeric() || ".-_:".contains(char);
    match !word.is_empty() && word.chars().all(is_allowed) {
        true => Ok(()),
        false => Err(invalid(format!(
            "{what} is {word:?}; it may contain only letters, digits and the characters . - _ :"
        ))),
    }
}

fn check_endpoint(endpoint: &str) -> io::Result<()> {
    let wrong = |why: String| {
        invalid(format!("the endpoint {endpoint:?} is not a URL: {why}; use https://HOST:PORT"))
    };
    let url = reqwest::Url::parse(endpoint).map_err(|error| wrong(error.to_string()))?;
    endpoint.parse::<http::Uri>().map_err(|error| wrong(error.to_string()))?;
    match ["http", "https"].contains(&url.scheme()) {
        true => Ok(()),
        false => Err(wrong("it lacks the scheme".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_make_no_request_are_refused() {
        let good = S3Bucket::new("bucket", "id", "secret");
        for (bucket, why) in [
            (S3Bucket { name: "my bucket".to_owned(), ..good.clone() }, "bucket name"),
            (S3Bucket { region: "eu central".to_owned(), ..good.clone() }, "region"),
            (S3Bucket { endpoint: Some("http://127.0.0.1:240290".to_owned()), ..good.clone() }, "port"),
            (S3Bucket { endpoint: Some("store:9000".to_owned()), ..good.clone() }, "scheme"),
            (S3Bucket { session_token: Some("two\nlines".to_owned()), ..good.clone() }, "session token"),
            (S3Bucket { authorities: Some("/dev/null".into()), ..good.clone() }, "no PEM certificate"),
        ] {
            let error = bucket.builder().expect_err(why).to_string();
            assert!(error.contains(why), "{error}");
        }
        S3Bucket { session_token: Some("token\r\n".to_owned()), ..good }
            .builder()
            .expect("the line end is left out");
    }

    #[test]
    fn keys_are_not_shown() {
        let bucket = S3Bucket { prefix: "cells".to_owned(), ..S3Bucket::new("bucket", "id", "secret") };
        assert_eq!(format!("{bucket:?}"), "s3://bucket/cells");
    }
}
