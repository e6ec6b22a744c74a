//! The examples of release 68e6f148 that use a name which no earlier one uses. It added no exhaustive public type.

mod locks;
