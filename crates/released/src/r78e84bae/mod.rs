//! The examples of release 78e84bae that use a name which no earlier one uses. It added no exhaustive public type.

mod locks;
mod scenario_driver;
