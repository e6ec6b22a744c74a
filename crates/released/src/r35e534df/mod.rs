//! The examples and the exhaustive types of release 35e534df.

mod distributed_counter;
mod locks;
mod quality;
mod serve;
mod services;
mod types;
mod write_data;
