//! A terminal with a shell in it that has job control, as an operator's.

use std::io::{Read, Write};
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::support::{BRAMAH, PATIENCE, ProcessCell, foreground};

/// What is typed here goes to a shell at a pseudo-terminal, which `script` makes. Dropping it is what closing a window is.
pub(crate) struct Terminal {
    script: Child,
    screen: Arc<Mutex<String>>,
}

impl Terminal {
    pub(crate) fn open(cell: &ProcessCell) -> Self {
        let programs = Path::new(BRAMAH).parent().expect("a binary is in a folder");
        let mut script = foreground("script")
            .args(["--quiet", "--flush", "--command", "bash --norc --noprofile --noediting -i", "/dev/null"])
            .env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").unwrap_or_default()))
            .env("BRAMAH_ADDRESSES", cell.layout.addresses())
            .env("PS1", "")
            .current_dir(cell.folder.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("util-linux is there");
        let mut shown = script.stdout.take().expect("it is piped");
        let screen = Arc::new(Mutex::new(String::new()));
        let there = screen.clone();
        std::thread::spawn(move || {
            let mut bytes = [0; 4096];
            while let Ok(read @ 1..) = shown.read(&mut bytes) {
                there
                    .lock()
                    .expect("nobody panics with it")
                    .push_str(&String::from_utf8_lossy(&bytes[..read]));
            }
        });
        let mut terminal = Self { script, screen };
        // What is typed is shown until then; this is not what it shows.
        terminal.types("stty -echo; echo rea''dy\n");
        terminal.shows("ready");
        terminal
    }

    pub(crate) fn types(&mut self, text: &str) {
        let keyboard = self.script.stdin.as_mut().expect("it is piped");
        keyboard.write_all(text.as_bytes()).and_then(|()| keyboard.flush()).expect("the terminal is open");
    }

    /// Waits until this is on the screen, and gives all up to there; the next look begins after it.
    #[track_caller]
    pub(crate) fn shows(&self, text: &str) -> String {
        let until = Instant::now() + PATIENCE * 3;
        loop {
            let mut screen = self.screen.lock().expect("nobody panics with it");
            if let Some(at) = screen.find(text) {
                let rest = screen.split_off(at + text.len());
                return std::mem::replace(&mut *screen, rest);
            }
            assert!(Instant::now() < until, "{text:?} is not shown: {screen}");
            drop(screen);
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // It can't hand anything on any more: the pseudo-terminal is closed by the kernel.
        let _ = self.script.kill();
        let _ = self.script.wait();
    }
}
