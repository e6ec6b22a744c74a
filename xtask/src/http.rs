//! HTTP calls to servers on loopback.

use anyhow::{Context, Result, ensure};
use minreq::{Method, Request};
use serde_json::Value;

const ANSWER_WITHIN_SECONDS: u64 = 60;

pub fn get_text(address: &str, path: &str) -> Result<String> {
    call(address, "GET", path, "")
}

pub fn get(address: &str, path: &str) -> Result<Value> {
    json(&get_text(address, path)?)
}

pub fn post(address: &str, path: &str, body: &Value) -> Result<Value> {
    json(&call(address, "POST", path, &body.to_string())?)
}

pub fn call(address: &str, method: &str, path: &str, body: &str) -> Result<String> {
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
    let response = Request::new(Method::Custom(method.to_owned()), format!("http://{address}{path}"))
        .with_headers(token.map(|token| ("Authorization", format!("Bearer {token}"))))
        .with_header("Content-Type", "application/json")
        .with_body(body)
        .with_follow_redirects(false)
        .with_timeout(ANSWER_WITHIN_SECONDS)
        .send()
        .with_context(|| format!("no answer from {address} to {method} {path}"))?;
    let status = response.status_code;
    let body = String::from_utf8_lossy(response.as_bytes());
    ensure!((200..300).contains(&status), "{method} {path}: status {status}: {:.300}", body.trim());
    Ok(body.into_owned())
}

pub fn json(body: &str) -> Result<Value> {
    serde_json::from_str(body).with_context(|| format!("the answer is not JSON: {body:.300}"))
}

#[cfg(test)]
mod tests {
    use std::io::{self, Write};
    use std::net::{Shutdown, TcpListener};
    use std::thread;

    use super::*;

    fn answered_with(answer: &'static str) -> Result<String> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let address = listener.local_addr()?.to_string();
        thread::spawn(move || {
            let (mut client, _) = listener.accept()?;
            client.write_all(answer.as_bytes())?;
            client.shutdown(Shutdown::Write)?;
            io::copy(&mut client, &mut io::sink())
        });
        get_text(&address, "/")
    }

    #[test]
    fn only_a_success_has_a_value() {
        assert_eq!(answered_with("HTTP/1.1 201 Created\r\nContent-Length: 3\r\n\r\n[1]").unwrap(), "[1]");
        assert!(answered_with("HTTP/1.1 503 Unavailable\r\nContent-Length: 2\r\n\r\n{}").is_err());
        assert!(answered_with("").is_err());
    }
}
