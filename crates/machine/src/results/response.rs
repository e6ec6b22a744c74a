//! The outcome of a command, as the state keeps it and replicas exchange it (docs/formats.md).
//!
//! Plain answers and refusals are encoded as the released [`Outcome`](crate::Outcome) is. Other replies and failures have
//! numbers of their own, which occur from cell version 7 on.

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::results::rejection::Rejection;
use crate::results::reply::Reply;

/// The outcome of a command. Unlike the released [`Outcome`](crate::Outcome), it can say new things.
pub type Response = Result<Reply, Rejection>;

/// Encodes a response, or a reference to one.
pub(crate) struct Stored<T>(pub(crate) T);

#[derive(Serialize, Deserialize)]
enum Form<A, R, P, F> {
    Answer(A),
    Refusal(R),
    Reply(P),
    Rejection(F),
}

impl Serialize for Stored<&Response> {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        let form = match self.0 {
            Ok(Reply::Plain(answer)) => Form::Answer(answer),
            Err(Rejection::Plain(refusal)) => Form::Refusal(refusal),
            Ok(reply) => Form::Reply(reply),
            Err(failure) => Form::Rejection(failure),
        };
        form.serialize(output)
    }
}

impl<'de> Deserialize<'de> for Stored<Response> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        Ok(Stored(match Form::deserialize(input)? {
            Form::Answer(answer) => Ok(Reply::Plain(answer)),
            Form::Refusal(refusal) => Err(Rejection::Plain(refusal)),
            Form::Reply(Reply::Plain(_)) | Form::Rejection(Rejection::Plain(_)) => {
                return Err(D::Error::custom("a plain outcome has the number of a newer one"));
            }
            Form::Reply(reply) => Ok(reply),
            Form::Rejection(failure) => Err(failure),
        }))
    }
}
