//! Names as clients write them: within this cell, in another one, or for this cell's part of a mount.

use bramah_machine::{Extent, InvalidPath, Path};
use bramah_wire::v1;

use super::failures::{invalid, wrong_cell};

/// Precedes the name of a cell if a mount of another cell has led the client there.
pub const THROUGH_MOUNT: &str = "/ls/_mount.";

/// The same name without [`THROUGH_MOUNT`], if it has that.
pub fn without_mount(text: &str) -> Option<String> {
    text.strip_prefix(THROUGH_MOUNT).filter(|rest| !rest.starts_with('_')).map(|rest| ["/ls/", rest].concat())
}

/// Parses a name for the cell `cell`. Also returns the extent that `/ls/_part` or `/ls/_part.<digest>` asks for.
pub fn parse_name(text: &str, cell: &str) -> Result<(Path, Option<Extent>), v1::Failure> {
    if let Some(plain) = without_mount(text) {
        return parse_name(&plain, cell);
    }
    let parsed = match Path::parse_in_cell(text, cell) {
        Err(ref error @ InvalidPath::OtherCell { ref cell, .. }) => {
            let digest = cell.strip_prefix("_part.").and_then(|digest| u64::from_str_radix(digest, 16).ok());
            if digest.is_none() && cell != "_part" {
                let why = error.to_string();
                return Err(if cell.starts_with('_') { invalid(&why) } else { wrong_cell(&why) });
            }
            Path::parse_in_cell(text, cell).map(|path| (path, Some(Extent::Part(digest))))
        }
        parsed => parsed.map(|path| (path, None)),
    };
    parsed.map_err(|error| invalid(&error.to_string()))
}
