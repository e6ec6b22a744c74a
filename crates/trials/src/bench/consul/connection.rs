//! A kept-alive HTTP/1.1 connection that does as little as it can, because it shares its cores with the servers.

use std::io::Write;

use anyhow::{Context, Result, ensure};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

pub(in crate::bench) struct Connection {
    stream: TcpStream,
    buffer: Vec<u8>,
}

pub(in crate::bench) struct Response<'a> {
    head: &'a str,
    /// If it came in chunks, their sizes are still in it.
    pub(in crate::bench) body: &'a str,
}

impl Connection {
    pub(in crate::bench) async fn open(address: &str) -> Result<Self> {
        let stream =
            TcpStream::connect(address).await.with_context(|| format!("cannot connect to {address}"))?;
        stream.set_nodelay(true)?;
        Ok(Connection { stream, buffer: Vec::with_capacity(2_048) })
    }

    pub(in crate::bench) async fn call(
        &mut self,
        method: &str,
        path: &str,
        body: &str,
    ) -> Result<Response<'_>> {
        self.call_with(method, path, "", body).await
    }

    /// Each line in `headers` ends with CRLF.
    pub(in crate::bench) async fn call_with(
        &mut self,
        method: &str,
        path: &str,
        headers: &str,
        body: &str,
    ) -> Result<Response<'_>> {
        self.send_with(method, path, headers, body).await?;
        self.receive().await.with_context(|| format!("{method} {path}"))
    }

    pub(in crate::bench) async fn send(&mut self, method: &str, path: &str, body: &str) -> Result<()> {
        self.send_with(method, path, "", body).await
    }

    async fn send_with(&mut self, method: &str, path: &str, headers: &str, body: &str) -> Result<()> {
        self.buffer.clear();
        let length = body.len();
        write!(
            self.buffer,
            "{method} /v1/{path} HTTP/1.1\r\nHost: 127.0.0.1\r\n{headers}Content-Length: {length}\r\n\r\n{body}"
        )?;
        Ok(self.stream.write_all(&self.buffer).await?)
    }

    /// Any status but a success is an error.
    pub(in crate::bench) async fn receive(&mut self) -> Result<Response<'_>> {
        self.buffer.clear();
        let body_start = loop {
            ensure!(self.stream.read_buf(&mut self.buffer).await? > 0, "the server closed the connection");
            if let Some(start) = body_start_if_whole(&self.buffer) {
                break start;
            }
        };
        let (head, body) = str::from_utf8(&self.buffer)?.split_at(body_start);
        ensure!(head.starts_with("HTTP/1.1 2"), "{head:.12}: {body:.300}");
        Ok(Response { head, body })
    }
}

impl Response<'_> {
    pub(in crate::bench) fn index(&self) -> Result<u64> {
        number(self.head, "x-consul-index:").context("the response has no index")
    }
}

fn number(head: &str, header: &str) -> Option<u64> {
    let mut lines = head.lines().filter_map(|line| line.split_at_checked(header.len()));
    lines.find(|(name, _)| name.eq_ignore_ascii_case(header))?.1.trim().parse().ok()
}

fn body_start_if_whole(received: &[u8]) -> Option<usize> {
    let (head, body) = str::from_utf8(received).ok()?.split_once("\r\n\r\n")?;
    let is_whole = match number(head, "content-length:") {
        Some(length) => body.len() as u64 >= length,
        None if head.starts_with("HTTP/1.1 204") => true,
        // JSON never contains the mark of the last chunk.
        None => body.ends_with("0\r\n\r\n"),
    };
    is_whole.then_some(received.len() - body.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_is_whole_only_with_its_last_byte() {
        for (header, body) in
            [("Content-Length: 2", "10"), ("transfer-encoding: chunked", "2\r\n10\r\n0\r\n\r\n")]
        {
            let all = format!("HTTP/1.1 200 OK\r\n{header}\r\n\r\n{body}").into_bytes();
            assert_eq!(body_start_if_whole(&all), Some(all.len() - body.len()));
            assert!((0..all.len()).all(|length| body_start_if_whole(&all[..length]).is_none()));
        }
    }
}
