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
mod route;
mod table;
mod parse;
mod stored;
#[cfg(test)]
mod tests;

pub use parse::{MAX_ROUTES, MAX_TEXT_BYTES, POLICIES, TableError};
pub use route::{Backend, HashKey, Redirect, Route, Target, cookie_name, host_and_port};
pub use stored::{DIRECTORY, from_stored, to_stored};
pub use table::{Found, Miss, Table};
