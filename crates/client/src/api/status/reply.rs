//! The status of a replica as the protocol carries it.

use bramah_wire::transport::channel;
use bramah_wire::v1;

use super::{ClientBuilder, bounded, failed, unreachable};
use crate::error::Error;
use crate::session::link::{self, TIMEOUTS};
use crate::session::settings::check_deadline;

impl ClientBuilder {
    /// Like [`ClientBuilder::status_of`], but returns the whole reply, which includes the replica's links. A
    /// [`Diagnosis`](crate::diagnosis::Diagnosis) is made from the replies of all replicas.
    ///
    /// # Errors
    /// The errors of [`ClientBuilder::status_of`].
    pub async fn status_reply_of(&self, address: &str, digest: bool) -> Result<v1::StatusReply, Error> {
        check_deadline(self.deadline)?;
        let (address, transport) = self.way_to(address).await?;
        let reply = async {
            let channel =
                channel(transport, address, TIMEOUTS).await.map_err(|error| unreachable(address, &error))?;
            let request = self.token.sign(v1::StatusRequest { digest }).await;
            let request = request.map_err(|message| Error::InvalidArgument { message })?;
            let reply = link::client(channel).status(request).await;
            reply.map(tonic::Response::into_inner).map_err(|status| failed(address, &status))
        };
        bounded(address, self.deadline, reply).await
    }
}
