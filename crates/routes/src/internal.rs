//! What the other crates of Bramah need from this one. **It is unstable:** any release may change or remove any of it.

pub use crate::certificates::{
    Certificate, Challenge, Order, Record, Renewal, Setback, Summary, certificates_of, file_of_further,
    file_of_given, is_expiring, is_record, name_in, secure_hosts,
};
pub use crate::rules::{Placeholder, fill};
pub use crate::size::parse_size;
