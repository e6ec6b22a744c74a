//! The keys for an object store: fixed ones, or those in a file that another program renews.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use object_store::aws::{AwsCredential, AwsCredentialProvider};
use object_store::{CredentialProvider, StaticCredentialProvider};

pub(super) fn fixed(id: &str, secret: &str, token: Option<&str>) -> io::Result<AwsCredentialProvider> {
    Ok(Arc::new(StaticCredentialProvider::new(checked(id, secret, token)?)))
}

/// Reads the file once, so that a mistake shows now. Blocks.
pub(super) fn in_file(path: &Path, profile: &str) -> io::Result<AwsCredentialProvider> {
    of_file(path, profile, std::fs::read_to_string(path))?;
    Ok(Arc::new(InFile { path: path.to_owned(), profile: profile.to_owned() }))
}

#[derive(Debug)]
struct InFile {
    path: PathBuf,
    profile: String,
}

#[tonic::async_trait]
impl CredentialProvider for InFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let read = of_file(&self.path, &self.profile, tokio::fs::read_to_string(&self.path).await);
        read.map(Arc::new).map_err(|error| object_store::Error::Generic { store: "S3", source: error.into() })
    }
}

fn checked(id: &str, secret: &str, token: Option<&str>) -> io::Result<AwsCredential> {
    let checked = |what: &str, value: &str| match value.trim() {
        value if !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_graphic()) => {
            Ok(value.to_owned())
        }
        _ => Err(io::Error::other(format!(
            "the {what} is empty, or contains a space or a non-ASCII character"
        ))),
    };
    Ok(AwsCredential {
        key_id: checked("access key id", id)?,
        // It only goes into a signature.
        secret_key: secret.trim().to_owned(),
        token: token.map(|token| checked("session token", token)).transpose()?,
    })
}

fn of_file(path: &Path, profile: &str, text: io::Result<String>) -> io::Result<AwsCredential> {
    let parse = |text: String| {
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
        let is_profile = |line: &str| {
            line.strip_prefix('[').and_then(|it| Some(it.split_once(']')?.0.trim())) == Some(profile)
        };
        let section =
            lines.skip_while(|line| !is_profile(line)).skip(1).take_while(|line| !line.starts_with('['));
        let value = |key: &str| {
            let mut pairs = section.clone().filter_map(|line| line.split_once('='));
            pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case(key)).map(|(_, value)| value.trim())
        };
        let required =
            |key: &str| value(key).ok_or_else(|| io::Error::other(format!("[{profile}] has no {key}")));
        let token = value("aws_session_token").filter(|token| !token.is_empty());
        checked(required("aws_access_key_id")?, required("aws_secret_access_key")?, token)
    };
    text.and_then(parse)
        .map_err(|error| io::Error::other(format!("the credentials in {}: {error}", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn renewed_keys_are_used() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("credentials");
        let write = |token: &str| {
            let other = "[default]\r\naws_access_key_id = wrong\r\n";
            let ours = "[cell]\r\nAWS_ACCESS_KEY_ID=id\r\naws_secret_access_key = a=b\r\n";
            std::fs::write(&path, format!("\u{feff}{other}{ours}aws_session_token = {token}\r\n")).unwrap();
        };
        write("first");
        let credentials = in_file(&path, "cell").unwrap();
        write("second");
        let keys = credentials.get_credential().await.unwrap();
        assert_eq!((&*keys.key_id, &*keys.secret_key, keys.token.as_deref()), ("id", "a=b", Some("second")));
        let error = in_file(&path, "default").unwrap_err().to_string();
        assert!(error.contains("[default] has no aws_secret_access_key"), "{error}");
    }
}
