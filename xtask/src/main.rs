//! `cargo xtask`: commands for developers of Bramah.

fn main() -> std::process::ExitCode {
    xtask::exit_code(xtask::run(lexopt::Parser::from_env()))
}
