//! The settings of this front end.

use bramah_consul::probe::IpNet;

/// Options for Consul's API. Apart from the address, use the same ones on all replicas.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ConsulOptions {
    /// The address of its port, which has the TLS settings of the client port.
    pub listen: Option<String>,
    /// The name of the datacenter, in lower case.
    pub datacenter: String,
    /// The networks that the cell may probe, besides the address from which a check was registered.
    pub check_networks: Vec<IpNet>,
}

impl Default for ConsulOptions {
    fn default() -> Self {
        Self { listen: None, datacenter: "dc1".to_owned(), check_networks: Vec::new() }
    }
}
