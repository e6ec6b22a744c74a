//! What a route asks of the method and the headers of a request.

use std::cmp::Reverse;
use std::fmt;

use http::{HeaderMap, HeaderName, Method};

/// The requests that a route matches, among those for its host and path. The default is all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Condition {
    /// If there are any, the request must have one of them. GET includes HEAD.
    pub methods: Vec<Method>,
    /// The request must have all of these. The values are in lower case, and may end with a star.
    pub headers: Vec<(HeaderName, String)>,
}

impl Condition {
    /// Whether every request meets it.
    pub fn is_empty(&self) -> bool {
        self.methods.is_empty() && self.headers.is_empty()
    }

    pub(crate) fn is_met(&self, method: &Method, headers: &HeaderMap) -> bool {
        let has = |(name, pattern): &(HeaderName, String)| {
            headers.get_all(name).iter().any(|it| fits(it.as_bytes(), pattern))
        };
        (self.methods.is_empty() || self.names(method)) && self.headers.iter().all(has)
    }

    /// Some servers ignore the case of a method.
    fn names(&self, method: &Method) -> bool {
        let is = |other: &Method| method.as_str().eq_ignore_ascii_case(other.as_str());
        self.methods.iter().any(|own| is(own) || own == Method::GET && is(&Method::HEAD))
    }

    /// Sorts the more specific conditions first.
    pub(crate) fn rank(&self) -> impl Ord + use<> {
        (Reverse(self.headers.len()), self.methods.is_empty())
    }

    /// Whether both have the same headers, and a method in common.
    pub(crate) fn repeats(&self, other: &Condition) -> bool {
        let shares_method =
            self.methods.iter().any(|it| other.names(it)) || other.methods.iter().any(|it| self.names(it));
        self.headers == other.headers && (self.methods == other.methods || shares_method)
    }

    /// A request that meets it, and as few others as possible.
    pub(crate) fn example(&self) -> (Method, HeaderMap) {
        let headers =
            self.headers.iter().filter_map(|(name, value)| Some((name.clone(), value.parse().ok()?)));
        (self.methods.first().cloned().unwrap_or(Method::CONNECT), headers.collect())
    }
}

/// Whether a value, or an item of the list in it, fits a pattern.
fn fits(value: &[u8], pattern: &str) -> bool {
    let items = value.split(|byte| *byte == b',').map(<[u8]>::trim_ascii);
    items.chain([value]).any(|item| match pattern.strip_suffix('*') {
        Some(start) => item.get(..start.len()).is_some_and(|it| it.eq_ignore_ascii_case(start.as_bytes())),
        None => item.eq_ignore_ascii_case(pattern.as_bytes()),
    })
}

/// It leaves out the values of headers, which may be secret.
impl fmt::Display for Condition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names =
            self.methods.iter().map(Method::as_str).chain(self.headers.iter().map(|(name, _)| name.as_str()));
        formatter.write_str(&Vec::from_iter(names).join(","))
    }
}
