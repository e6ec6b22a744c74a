//! Just enough HTTP to talk to servers on loopback.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

const ANSWER_WITHIN: Duration = Duration::from_secs(60);

pub(crate) fn get_text(address: &str, path: &str) -> Result<String> {
    call(address, "GET", path, "")
}

pub(crate) fn get(address: &str, path: &str) -> Result<Value> {
    json(&get_text(address, path)?)
}

pub(crate) fn post(address: &str, path: &str, body: &Value) -> Result<Value> {
    json(&call(address, "POST", path, &body.to_string())?)
}

pub(crate) fn call(address: &str, method: &str, path: &str, body: &str) -> Result<String> {
    call_as(None, address, method, path, body)
}

/// The same as the bearer of a token.
pub(crate) fn call_as(
    token: Option<&str>,
    address: &str,
    method: &str,
    path: &str,
    body: &str,
) -> Result<String> {
    let identity = token.map_or(String::new(), |token| format!("Authorization: Bearer {token}\r\n"));
    let mut stream = TcpStream::connect(address).with_context(|| format!("cannot connect to {address}"))?;
    stream.set_read_timeout(Some(ANSWER_WITHIN))?;
    stream.set_write_timeout(Some(ANSWER_WITHIN))?;
    // In version 1.0 an answer has no chunks, and ends with the connection.
    let request = format!(
        "{method} {path} HTTP/1.0\r\nHost: {address}\r\n{identity}Content-Type: application/json\r\n\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).with_context(|| format!("no answer to {method} {path}"))?;
    parse(&answer).with_context(|| format!("{method} {path}"))
}

fn parse(answer: &str) -> Result<String> {
    let (head, body) = answer.split_once("\r\n\r\n").context("the answer is incomplete")?;
    let status = head.split(' ').nth(1).unwrap_or_default();
    ensure!(status.starts_with('2'), "status {status}: {:.300}", body.trim());
    Ok(body.to_owned())
}

pub(crate) fn json(body: &str) -> Result<Value> {
    serde_json::from_str(body).with_context(|| format!("the answer is not JSON: {body:.300}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_success_has_a_value() {
        assert_eq!(parse("HTTP/1.0 201 Created\r\nA: b\r\n\r\n[1]").unwrap(), "[1]");
        assert!(parse("HTTP/1.0 503 Unavailable\r\n\r\n{}").is_err());
        assert!(parse("HTTP/1.0 200 OK\r\n").is_err());
    }
}
