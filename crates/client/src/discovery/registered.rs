//! An instance in the registry.

use std::sync::Arc;

use bramah_wire::registry::{Instance, Invalid};

use crate::error::Error;

/// A registered instance.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Registered {
    /// The service name.
    pub service: Arc<str>,
    /// The instance ID, unique within the service.
    pub id: Arc<str>,
    /// The description of the instance.
    pub instance: Instance,
    /// The revision at which the instance was last changed.
    pub revision: u64,
    /// The content generation of its file.
    pub generation: u64,
    /// Whether the instance stays until it is deregistered. If not, it ends with the session that registered
    /// it.
    pub permanent: bool,
    /// Whether an operator has [drained](super::Registry::drain) it. Its weight is then 0, whatever its file says.
    pub drained: bool,
}

impl Registered {
    /// A permanent instance, registered at revision 1, for tests.
    #[must_use]
    pub fn new(service: impl Into<Arc<str>>, id: impl Into<Arc<str>>, instance: Instance) -> Self {
        let service = service.into();
        let id = id.into();
        Self { service, id, instance, revision: 1, generation: 1, permanent: true, drained: false }
    }

    /// Whether its health is true only while somebody [checks](super::Registry::check_all) its service. Instances that registered
    /// themselves run their own checks.
    #[must_use]
    pub fn needs_checker(&self) -> bool {
        self.permanent && self.instance.check.is_some()
    }
}

impl From<Invalid> for Error {
    fn from(invalid: Invalid) -> Self {
        Self::InvalidArgument { message: invalid.to_string() }
    }
}
