//! The terminal while the output is live: it shows the newest picture, and takes one key.

use std::io::{IsTerminal, Read, stdin, stdout};

use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetwinsize, tcsetattr,
};
use tokio::sync::mpsc;

use super::text::{Emphasis, Line};
use crate::output::{Failure, Printer};

/// Shows another screen without a cursor, and what was there before.
const BEGIN: &[u8] = b"\x1b[?1049h\x1b[?25l";
const END: &[u8] = b"\x1b[?25h\x1b[?1049l";

/// Terminals without a size, such as serial lines, usually have this one.
const USUAL_SIZE: (usize, usize) = (80, 24);

/// Whether standard output can show a picture that changes.
pub(super) fn is_live() -> bool {
    stdout().is_terminal() && std::env::var_os("TERM").is_none_or(|terminal| terminal != "dumb")
}

/// The terminal. Dropping it restores what it showed before.
pub(super) struct Terminal {
    /// The settings of the keyboard before; `None`: standard input is no terminal.
    before: Option<Termios>,
    colours: bool,
}

impl Terminal {
    pub(super) fn open() -> Result<Self, Failure> {
        let before = tcgetattr(stdin()).ok();
        if let Some(before) = &before {
            let mut changed = before.clone();
            // Keys arrive at once, and do not appear in the picture.
            changed.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
            // A process that is stopped or killed would leave the terminal like this. 0 disables the keys for it.
            changed.special_codes[SpecialCodeIndex::VSUSP] = 0;
            changed.special_codes[SpecialCodeIndex::VQUIT] = 0;
            let _ = tcsetattr(stdin(), OptionalActions::Now, &changed);
        }
        // From here on, dropping it restores the keyboard, even if the next line fails.
        let terminal = Self { before, colours: colours(std::env::var_os("NO_COLOR").as_deref()) };
        Printer { json: false }.bytes(BEGIN)?;
        Ok(terminal)
    }

    /// The columns and the lines.
    pub(super) fn size(&self) -> (usize, usize) {
        match tcgetwinsize(stdout()) {
            Ok(size) if size.ws_col > 0 && size.ws_row > 0 => (size.ws_col.into(), size.ws_row.into()),
            _ => USUAL_SIZE,
        }
    }

    /// Replaces the picture.
    pub(super) fn show(&self, lines: &[Line]) -> Result<(), Failure> {
        Printer { json: false }.bytes(picture(lines, self.colours).as_bytes())
    }

    /// Completes when somebody presses `q`.
    pub(super) async fn asked_to_end(&self) {
        if self.before.is_some() {
            let (pressed, mut keys) = mpsc::channel(1);
            // A thread, because reading the keyboard cannot be cancelled. It ends with the process.
            std::thread::spawn(move || {
                let mut key = [0];
                while stdin().read(&mut key).is_ok_and(|read| read > 0) {
                    if matches!(key[0], b'q' | b'Q') {
                        let _ = pressed.blocking_send(());
                        return;
                    }
                }
            });
            if keys.recv().await.is_some() {
                return;
            }
        }
        std::future::pending().await
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // If the terminal is gone, there is nothing to restore.
        let _ = Printer { json: false }.bytes(END);
        if let Some(before) = &self.before {
            let _ = tcsetattr(stdin(), OptionalActions::Now, before);
        }
    }
}

/// Everybody who sets `NO_COLOR` to anything wants none (no-color.org).
fn colours(no_color: Option<&std::ffi::OsStr>) -> bool {
    no_color.is_none_or(|value| value.is_empty())
}

/// The lines over those of the previous picture. Each line is erased first: after a full one, the cursor still
/// is on its last character.
fn picture(lines: &[Line], colours: bool) -> String {
    // What is below the new picture goes first. If nothing is, the terminal stays on its last line, which the
    // picture then replaces.
    let mut picture = format!("\x1b[{};1H\x1b[J\x1b[H", lines.len() + 1);
    for (index, line) in lines.iter().enumerate() {
        let (begin, end) = match line.emphasis {
            _ if !colours => ("", ""),
            Emphasis::None => ("", ""),
            Emphasis::Heading => ("\x1b[1m", "\x1b[0m"),
            Emphasis::Problem => ("\x1b[31m", "\x1b[0m"),
        };
        let next = if index > 0 { "\r\n" } else { "" };
        picture.push_str(&format!("{next}\x1b[2K{begin}{}{end}", line.text));
    }
    picture
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;

    use super::*;

    #[test]
    fn colours_can_be_switched_off() {
        assert!(colours(None) && colours(Some(OsStr::new(""))));
        assert!(!colours(Some(OsStr::new("1"))));
        let lines = [Line::problem("down"), Line::plain("up")];
        assert!(picture(&lines, true).contains("\x1b[31mdown\x1b[0m\r\n"));
        assert!(picture(&lines, false).contains("\x1b[2Kdown\r\n\x1b[2Kup"));
    }
}
