//! Route tables: which requests go where (`docs/routes.md`).
//!
//! ```
//! let text = "[[route]]\nhost = 'shop.example'\npath = '/api'\nto = [{ service = 'api' }]";
//! let table = bramah_routes::Table::parse(text)?;
//! let found = table.find("shop.example", "/api/carts")?;
//! assert_eq!((found.index, found.rest), (0, "/carts"));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

// Each module uses only modules above it.
mod path;
mod rules;
mod condition;
mod route;
mod table;
mod written;
mod size;
mod values;
mod parse;
mod open_guards;
mod review;
mod stored;
mod certificates;
#[cfg(test)]
mod tests;
#[doc(hidden)]
pub mod internal;

pub use condition::Condition;
pub use parse::{MAX_ROUTES, MAX_TEXT_BYTES, TableError};
pub use review::Review;
pub use route::{Backend, ForwardAuth, HashKey, Redirect, Route, Target, cookie_name, host_and_port};
pub use rules::{ErrorPages, FailureStatuses, Page, RateLimit, TargetTls, network};
pub use stored::{DIRECTORY, from_stored, to_stored};
pub use table::{Found, Miss, Table};
pub use values::POLICIES;
