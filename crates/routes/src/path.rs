//! The ways in which servers split a path into segments.

use std::borrow::Cow;

use percent_encoding::percent_decode;

/// The decoded segments between literal slashes, each with the position of its end. Empty ones are left out.
pub(crate) fn segments(path: &str) -> impl Iterator<Item = (Cow<'_, [u8]>, usize)> {
    let mut end = 0;
    path.as_bytes().split(|byte| *byte == b'/').filter_map(move |segment| {
        end += segment.len() + 1;
        (!segment.is_empty()).then(|| (percent_decode(segment).into(), end - 1))
    })
}

/// Whether all servers read the segments of this path alike, and none of them is `.` or `..`.
pub(crate) fn is_plain(path: &str) -> bool {
    !path.bytes().any(|byte| matches!(byte, b'%' | b'\\' | b';')) && !path.contains("/.")
}

/// The segments as other servers see them. Some also split at `%2F` and `\`, and some drop parameters from `;` on, before or after
/// that.
pub(crate) fn readings(path: &str) -> [Vec<Vec<u8>>; 5] {
    let split = |segments: &[Vec<u8>]| -> Vec<Vec<u8>> {
        let parts = segments.iter().flat_map(|segment| segment.split(|byte| matches!(byte, b'/' | b'\\')));
        parts.filter(|part| !part.is_empty()).map(<[u8]>::to_vec).collect()
    };
    let bare = |segments: &[Vec<u8>]| -> Vec<Vec<u8>> {
        let parts = segments.iter().filter_map(|segment| segment.split(|byte| *byte == b';').next());
        parts.filter(|part| !part.is_empty()).map(<[u8]>::to_vec).collect()
    };
    let literal: Vec<_> = segments(path).map(|(segment, _)| segment.into_owned()).collect();
    [split(&literal), bare(&literal), split(&bare(&literal)), bare(&split(&literal)), literal]
}

pub(crate) fn is_dots(segment: &[u8]) -> bool {
    matches!(segment, b"." | b"..")
}

/// A segment as servers see it that ignore its case.
pub(crate) fn folded(segment: Cow<'_, [u8]>) -> Cow<'_, [u8]> {
    match segment.iter().all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase()) {
        true => segment,
        false => String::from_utf8_lossy(&segment).to_uppercase().to_lowercase().into_bytes().into(),
    }
}
