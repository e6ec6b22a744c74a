//! A backup is read as it was written, or refused.

use bramah_machine::{Command, Identity, Moment, OpenSession, Path, Request, SetContents};

use super::*;
use crate::storage::snapshots::format::END_BYTES;

/// A state with more than one chunk of contents and a session.
fn backup() -> Backup {
    let (mut state, moment) = (State::new(), Moment { time_ms: 1_000, term: 3 });
    let open = OpenSession { lease_ms: 5_000, client: "test".to_owned(), secret: [7; 16] };
    let mut commands = vec![Command::OpenSession(open)];
    for number in 0..5_u8 {
        let path = Path::parse(&format!("/file-{number}")).expect("a good path");
        let contents = vec![number; 100_000].into();
        commands.push(Command::SetContents(SetContents {
            path,
            contents,
            if_generation: None,
            parents: false,
        }));
    }
    for command in commands {
        let request = Request { identity: Identity::Anonymous, command };
        state.apply(request, moment, &mut Vec::new()).expect("it is done");
    }
    let header = BackupHeader {
        cell: "west".to_owned(),
        cell_id: 0xbeef,
        replica: 2,
        revision: state.revision(),
        index: 9,
        term: 3,
        time_ms: 1_766_397_456_789,
        version: state.version(),
        nodes: state.node_count() as u64,
        program: "0.1.0".to_owned(),
        ..BackupHeader::default()
    };
    Backup::new(header.describing(&state), state)
}

fn bytes() -> Vec<u8> {
    let mut bytes = Vec::new();
    backup().write(&mut bytes).expect("a Vec takes all");
    bytes
}

#[test]
fn a_backup_is_read_as_it_was_written() {
    let (backup, bytes) = (backup(), bytes());
    assert_eq!(&Backup::verify(&*bytes).expect("it is whole"), backup.header());
    let read = Backup::read(&*bytes).expect("it is whole");
    assert_eq!(read.header(), backup.header());
    let mut without_secrets = backup.state;
    without_secrets.remove_secrets();
    assert_eq!(read.state.digest(), without_secrets.digest());
}

/// Guarantee B-5: a missing end and a flipped bit are found wherever they are.
#[test]
fn every_cut_and_flipped_bit_is_found() {
    let whole = bytes();
    // All of the head and the end, and some places between them.
    let places =
        (0..400).chain((400..whole.len() - 100).step_by(20_011)).chain(whole.len() - 100..whole.len());
    let mut damaged = whole.clone();
    for place in places {
        let cut = Backup::verify(&whole[..place]).expect_err("a part is missing");
        assert!(matches!(cut, BackupError::CutShort { bytes } if bytes == place as u64), "{place}: {cut}");
        damaged[place] ^= 1 << (place % 8);
        assert!(Backup::verify(&*damaged).is_err(), "byte {place}");
        damaged[place] = whole[place];
    }
    for place in [0, 10, 100, whole.len() / 2, whole.len() - 1] {
        damaged[place] ^= 0x10;
        let error = Backup::read(&*damaged).expect_err("it is damaged");
        assert!(!matches!(error, BackupError::State(_)), "{place}: {error}");
        damaged[place] = whole[place];
    }
    damaged.push(0);
    assert!(matches!(Backup::verify(&*damaged), Err(BackupError::Damaged { .. })), "something follows it");
}

/// A file that an earlier program wrote is read, and this program writes the same lines and the same state.
#[test]
fn the_format_stays() {
    let kept = include_bytes!("../../__fuzz__/backup/corpus/new-cell");
    let read = Backup::read(&kept[..]).expect("it is whole");
    assert_eq!((read.header().cell.as_str(), read.header().revision), ("west", 18));
    let mut written = Vec::new();
    read.write(&mut written).expect("a Vec takes all");
    let parts = |file: &[u8]| {
        let head = BackupHeader::read(&mut &*file).expect("it is whole").1;
        (head[24..].to_vec(), file[head.len()..file.len() - END_BYTES].to_vec())
    };
    let ((old_lines, old_body), (lines, body)) = (parts(kept), parts(&written));
    assert!(lines.starts_with(&old_lines), "lines are only added");
    assert!(body == old_body, "the states differ");
}

#[test]
fn other_files_are_told_from_backups() {
    for other in [&b"bramsnp\n and so on"[..], b"hello", b"{}"] {
        assert!(matches!(Backup::read(other), Err(BackupError::NotABackup)));
    }
    assert!(matches!(Backup::read(&b""[..]), Err(BackupError::CutShort { bytes: 0 })));
    let mut newer = bytes();
    newer[8] = 2;
    let length = u32::from_le_bytes([newer[16], newer[17], newer[18], newer[19]]) as usize;
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&newer[..12]), &newer[16..24 + length]);
    newer[12..16].copy_from_slice(&checksum.to_le_bytes());
    let error = Backup::read(&*newer).expect_err("this program does not know it");
    assert!(matches!(error, BackupError::Version { found: 2, known: 1 }), "{error}");
    assert!(error.to_string().contains("or a later one"));
}

/// A target that fails, such as a full disk, ends the backup with its error.
#[test]
fn the_error_of_the_target_is_returned() {
    struct Full(usize);
    impl Write for Full {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0 = self.0.checked_sub(bytes.len()).ok_or(io::ErrorKind::StorageFull)?;
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let error = backup().write(Full(300_000)).expect_err("there is no room");
    assert_eq!(error.kind(), io::ErrorKind::StorageFull);
}
