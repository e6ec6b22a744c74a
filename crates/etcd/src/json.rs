//! The JSON encoding of etcd's gateway: bytes are base64, 64-bit integers are strings, and zero values are omitted.

use std::sync::LazyLock;

use bytes::Bytes;
use http::StatusCode;
use prost::Message;
use prost_reflect::{
    DescriptorPool, DeserializeOptions, DynamicMessage, Kind, MessageDescriptor, SerializeOptions,
};
use serde_json::{Value, json};

use crate::methods::Method;
use crate::status::{Code, Status};

static MESSAGES: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(&include_bytes!("generated/etcd.binpb")[..]).expect("the file is generated")
});

fn descriptor(name: &str) -> MessageDescriptor {
    MESSAGES.get_message_by_name(name).expect("methods name generated messages")
}

/// Converts a body of consecutive JSON objects into encoded requests. An empty body is one empty request.
///
/// # Errors
/// If an object is not a valid request for this method. Unknown fields are ignored.
pub fn requests(method: Method, body: &[u8]) -> Result<Vec<Bytes>, Status> {
    let objects = serde_json::Deserializer::from_slice(body).into_iter::<Value>();
    let mut requests = objects.map(|object| request(method, object)).collect::<Result<Vec<_>, _>>()?;
    requests.extend(requests.is_empty().then(Bytes::new));
    Ok(requests)
}

/// Converts the first request of a partial body, and returns it with the number of bytes consumed. Returns `None` if
/// the request is incomplete.
///
/// # Errors
/// See [`requests`].
pub fn first_request(method: Method, beginning: &[u8]) -> Result<Option<(Bytes, usize)>, Status> {
    let mut objects = serde_json::Deserializer::from_slice(beginning).into_iter::<Value>();
    let first = objects.next().filter(|object| !object.as_ref().is_err_and(serde_json::Error::is_eof));
    first.map(|object| Ok((request(method, object)?, objects.byte_offset()))).transpose()
}

fn request(method: Method, object: serde_json::Result<Value>) -> Result<Bytes, Status> {
    let invalid = |error: serde_json::Error| Status::new(Code::InvalidArgument, error);
    let request = descriptor(method.messages()[0]);
    let mut object = object.map_err(invalid)?;
    join_lines(&request, &mut object);
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    Ok(DynamicMessage::deserialize_with_options(request, object, &options)
        .map_err(invalid)?
        .encode_to_vec()
        .into())
}

/// Removes the line breaks that the command `base64` writes, and that Go ignores.
fn join_lines(message: &MessageDescriptor, value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| join_lines(message, item)),
        Value::Object(fields) => {
            for (name, value) in fields {
                let field = message.get_field_by_name(name).or_else(|| message.get_field_by_json_name(name));
                match (field.map(|field| field.kind()), value) {
                    (Some(Kind::Bytes), Value::String(text)) if text.contains(['\r', '\n']) => {
                        text.retain(|char| !matches!(char, '\r' | '\n'));
                    }
                    (Some(Kind::Message(inner)), value) => join_lines(&inner, value),
                    _ => {}
                }
            }
        }
        _ => {}
    }
}

/// Appends an encoded response as JSON. Each response of a stream is written on its own line.
///
/// # Errors
/// If the bytes are not a valid response for this method.
pub fn put_response(method: Method, response: Bytes, output: &mut Vec<u8>) -> Result<(), Status> {
    let message = DynamicMessage::decode(descriptor(method.messages()[1]), response);
    let message = message.map_err(|error| Status::new(Code::Internal, error))?;
    let [before, after] = if method.streams() { [r#"{"result":"#, "}\n"] } else { ["", ""] };
    output.extend_from_slice(before.as_bytes());
    let options = SerializeOptions::new().use_proto_field_name(true);
    let written = message.serialize_with_options(&mut serde_json::Serializer::new(&mut *output), &options);
    output.extend_from_slice(after.as_bytes());
    written.map_err(|error| Status::new(Code::Internal, error))
}

/// Formats an error. It has the fields of both etcd 3.5 and later versions, because clients read either set.
pub fn error(method: Method, status: &Status) -> String {
    let code = status.code as i32;
    let message = &status.message;
    if !method.streams() {
        return json!({ "error": message, "code": code, "message": message }).to_string();
    }
    let http_code = http_status(status).as_u16();
    format!(
        "{}\n",
        json!({ "error": { "code": code, "grpc_code": code, "http_code": http_code, "message": message } })
    )
}

/// The HTTP status that the gateway returns for an error.
pub fn http_status(status: &Status) -> StatusCode {
    match status.code {
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::framing::decode;
    use crate::pb;

    #[test]
    fn every_call_has_its_messages() {
        for method in Method::ALL {
            assert_eq!(requests(*method, b" {} ").unwrap(), [Bytes::new()]);
            put_response(*method, Bytes::new(), &mut Vec::new()).unwrap();
            assert_eq!(Method::at(method.path()), Some(*method));
        }
    }

    #[test]
    fn requests_are_read_in_every_spelling_of_the_gateway() {
        let body = br#"{"key":"YQ==","range_end":"Yg","limit":"3","sort_order":2,"other":[1]}
                       {"key":"YQ==","rangeEnd":"Yg==","limit":3,"sortOrder":"DESCEND","revision":null}"#;
        let expected = pb::RangeRequest {
            key: "a".into(),
            range_end: "b".into(),
            limit: 3,
            sort_order: 2,
            ..Default::default()
        };
        let read = requests(Method::Range, body).unwrap().into_iter().map(|bytes| decode(bytes).unwrap());
        assert_eq!(read.collect::<Vec<pb::RangeRequest>>(), [expected.clone(), expected]);
        for bad in [&br#"{"key":"not base64!"}"#[..], b"{", b"[]", br#"{"limit":"many"}"#] {
            assert_eq!(requests(Method::Range, bad).unwrap_err().code, Code::InvalidArgument);
        }
    }

    #[test]
    fn a_stream_has_a_line_for_each_response() {
        let (response, mut output) = (pb::LeaseResponse { header: None, id: 7, ttl: 0 }, Vec::new());
        put_response(Method::LeaseKeepAlive, response.encode_to_vec().into(), &mut output).unwrap();
        assert_eq!(output, b"{\"result\":{\"ID\":\"7\"}}\n");
    }
}
