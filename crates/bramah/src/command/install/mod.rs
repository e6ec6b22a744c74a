//! The commands that help to install Bramah.

pub mod man_pages;
