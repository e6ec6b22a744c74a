//! Errors that the proxy itself answers, in the form that HTTP or gRPC expects.

use bramah_routes::{ErrorPages, Miss, Page};
use bytes::Bytes;
use http::header::{ALLOW, CONNECTION, CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER};
use http::{Response, StatusCode};

use super::response_body::ResponseBody;
use crate::message::framing::FramingError;
use crate::message::head::HeadError;

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");

/// All methods but CONNECT. An instance may allow fewer.
const METHODS: &str = "GET, HEAD, POST, PUT, DELETE, PATCH, OPTIONS, TRACE";

/// What went wrong, and what the client can do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ErrorResponse {
    pub(crate) status: StatusCode,
    pub(crate) reason: String,
    /// For the access log: what the client must not learn.
    pub(crate) cause: Option<Box<str>>,
    /// A header that says what to do.
    advice: Option<Box<(HeaderName, HeaderValue)>>,
    /// Whether the connection must end, because what follows on it can't be trusted.
    pub(crate) close: bool,
}

impl ErrorResponse {
    pub(crate) fn new(status: StatusCode, reason: impl ToString) -> Self {
        ErrorResponse { status, reason: reason.to_string(), cause: None, advice: None, close: false }
    }

    pub(crate) fn with(self, name: HeaderName, value: HeaderValue) -> Self {
        ErrorResponse { advice: Some(Box::new((name, value))), ..self }
    }

    pub(crate) fn because(self, cause: impl ToString) -> Self {
        ErrorResponse { cause: Some(cause.to_string().into()), ..self }
    }

    /// Trying again in a second may help.
    pub(crate) fn retry_later(self) -> Self {
        self.with(RETRY_AFTER, HeaderValue::from_static("1"))
    }

    pub(crate) fn close_connection(self) -> Self {
        ErrorResponse { close: true, ..self }
    }

    /// The response. gRPC has its own form for errors.
    pub(crate) fn response(self, grpc: bool, pages: &ErrorPages) -> Response<ResponseBody> {
        let mut response =
            if grpc { self.for_grpc() } else { self.for_http(pages.get(&self.status.as_u16())) };
        response.headers_mut().extend(self.advice.map(|advice| *advice));
        response
    }

    fn for_http(&self, page: Option<&Page>) -> Response<ResponseBody> {
        let mut response =
            page.map_or_else(|| text_response(self.status, format!("{}\n", self.reason)), page_response);
        let headers = response.headers_mut();
        if self.status == StatusCode::METHOD_NOT_ALLOWED {
            headers.insert(ALLOW, HeaderValue::from_static(METHODS));
        }
        if self.close {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    fn for_grpc(&self) -> Response<ResponseBody> {
        let code = match self.status {
            StatusCode::GATEWAY_TIMEOUT | StatusCode::REQUEST_TIMEOUT => 4,
            StatusCode::FORBIDDEN => 7,
            StatusCode::PAYLOAD_TOO_LARGE | StatusCode::TOO_MANY_REQUESTS => 8,
            StatusCode::UNAUTHORIZED => 16,
            StatusCode::NOT_FOUND => 12,
            status if status.is_client_error() => 13,
            _ => 14,
        };
        let mut response = Response::new(ResponseBody::Text(Bytes::new()));
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers.insert(GRPC_STATUS, HeaderValue::from(code));
        headers.insert(GRPC_MESSAGE, percent_encoded(&self.reason));
        response
    }
}

pub(crate) fn text_response(status: StatusCode, text: impl Into<Bytes>) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::Text(text.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}

pub(super) fn page_response(page: &Page) -> Response<ResponseBody> {
    let mut response = text_response(page.status, Bytes::from_owner(page.body.clone()));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(page.content_type));
    response
}

impl From<FramingError> for ErrorResponse {
    fn from(error: FramingError) -> Self {
        let status = match error {
            FramingError::TooLong => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            FramingError::Encoding => StatusCode::NOT_IMPLEMENTED,
            _ => StatusCode::BAD_REQUEST,
        };
        ErrorResponse::new(status, error).close_connection()
    }
}

impl From<Miss> for ErrorResponse {
    fn from(miss: Miss) -> Self {
        ErrorResponse::new(
            if miss == Miss::NoRoute { StatusCode::NOT_FOUND } else { StatusCode::BAD_REQUEST },
            miss,
        )
    }
}

impl From<HeadError> for ErrorResponse {
    fn from(error: HeadError) -> Self {
        let status = match error {
            HeadError::TooLong => StatusCode::PAYLOAD_TOO_LARGE,
            HeadError::Connect => StatusCode::METHOD_NOT_ALLOWED,
            _ => StatusCode::BAD_REQUEST,
        };
        ErrorResponse::new(status, error).close_connection()
    }
}

/// Encodes a message for gRPC, which allows printable ASCII without `%`.
fn percent_encoded(text: &str) -> HeaderValue {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b' '..=b'~' if byte != b'%' => encoded.push(char::from(byte)),
            _ => encoded.push_str(&format!("%{byte:02X}")),
        }
    }
    HeaderValue::try_from(encoded).unwrap_or_else(|_| HeaderValue::from_static(""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grpc_has_its_own_way_to_say_it() {
        let error = ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, "100 % gone — wait").retry_later();
        let response = error.clone().response(true, &ErrorPages::new());
        assert_eq!(response.status(), StatusCode::OK);
        assert_eq!(response.headers()["grpc-status"], "14");
        assert_eq!(response.headers()["grpc-message"], "100 %25 gone %E2%80%94 wait");
        let response = error.response(false, &ErrorPages::new());
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(response.headers()["retry-after"], "1");
    }
}
