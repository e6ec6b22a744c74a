//! The examples of release bbd31d00 that use a name which no earlier one uses, and the exhaustive types that it added.

mod locks;
mod scenario_driver;
mod types;
mod write_data;
