//! Changes a file of the cell that others may change at the same time.

use bramah_client::{Client, Code, Error};
use bytes::Bytes;

const TRIES: u32 = 10;

/// The contents and the generation of a file. One that does not exist is empty.
pub(crate) async fn read(client: &Client, path: &str) -> Result<(Bytes, u64), Error> {
    match client.get(path).await {
        Ok(file) => Ok((file.contents, file.stat.content_generation)),
        Err(error) if error.code() == Code::NotFound => Ok((Bytes::new(), 0)),
        Err(error) => Err(error),
    }
}

/// Replaces the contents by what `change` makes of them, unless that is `None`. Returns whether it has.
pub(crate) async fn edit(
    client: &Client,
    path: &str,
    change: impl Fn(&[u8]) -> Option<String>,
) -> Result<bool, Error> {
    let mut tries = 1;
    loop {
        let (contents, generation) = read(client, path).await?;
        let Some(changed) = change(&contents) else { return Ok(false) };
        match client.set(path, changed).if_generation(generation).parents().await {
            Err(error) if error.code() == Code::GenerationMismatch && tries < TRIES => tries += 1,
            written => return written.map(|_| true),
        }
    }
}
