//! The process that a replica runs in: the resources that it uses, and its panics.

mod platform;
pub mod memory_limit;
pub mod panics;

pub(crate) use platform::{cpu_time, resident_bytes};
pub use platform::{machine_memory, memory_limit_of, raise_low_default_of_open_files};

/// mimalloc returns free memory to the kernel only while it frees more, which an idle process does not do.
pub(crate) fn prompt_allocator() {
    drop(std::hint::black_box(Vec::<u8>::with_capacity(1 << 20)));
}
