//! Checks the names of principals and of ACLs.

use crate::names::path::{Path, shortened};
use crate::names::principal::{ACL_DIRECTORY, AclNames, EVERYBODY, MAX_PRINCIPAL_BYTES, Principal};
use crate::results::invalid::Invalid;
use crate::results::outcome::Refusal;

impl Principal {
    /// A principal by name: 1 to [`MAX_PRINCIPAL_BYTES`] bytes in one line, not `*`, and not beginning with `#` as a
    /// comment does.
    pub fn named(name: &str) -> Result<Principal, Refusal> {
        let fits = (1..=MAX_PRINCIPAL_BYTES).contains(&name.len()) && name.trim() == name;
        if !fits || name.chars().any(char::is_control) || name == EVERYBODY || name.starts_with('#') {
            return Err(Refusal::invalid(format!(
                "{:?} is not a valid name of a principal: use 1 to {MAX_PRINCIPAL_BYTES} bytes on one line, \
                 without blanks around them, and neither * nor a # at the beginning",
                shortened(name)
            )));
        }
        Ok(Principal::with_checked_name(name))
    }
}

impl AclNames {
    /// Refuses names that no file in `/acl` can have.
    pub(crate) fn check(&self) -> Result<(), Refusal> {
        for name in [&self.read, &self.write, &self.change_acl] {
            if !name.is_empty() {
                acl_file(name)?;
            }
        }
        Ok(())
    }
}

/// The path of an ACL's file.
pub(crate) fn acl_file(name: &str) -> Result<Path, Refusal> {
    let file = Path::parse(&format!("{ACL_DIRECTORY}/{name}")).ok().filter(|path| path.depth() == 2);
    file.ok_or_else(|| Refusal::Invalid(Invalid::AclName(shortened(name))))
}
