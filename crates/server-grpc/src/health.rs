//! The gRPC health protocol, by which load balancers and gRPC clients avoid a replica during an outage.

use std::sync::Arc;

use bramah_cell::internal::serving;
use bramah_server_front::calls::Front;
use bramah_wire::grpc_health::health_check_response::ServingStatus;
use bramah_wire::grpc_health::health_server::Health;
use bramah_wire::grpc_health::{HealthCheckRequest, HealthCheckResponse};
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Request, Response, Status};

/// Reports on the whole replica, which has the empty service name.
#[derive(Clone)]
pub(crate) struct HealthService(pub(crate) Arc<Front>);

impl HealthService {
    fn status(&self, service: &str) -> ServingStatus {
        if !service.is_empty() {
            return ServingStatus::ServiceUnknown;
        }
        match serving(&self.0.cell).is_serving {
            true => ServingStatus::Serving,
            false => ServingStatus::NotServing,
        }
    }

    /// Waits until the status differs from `told`. `None`: the replica stops.
    async fn change(&self, service: &str, told: Option<ServingStatus>) -> Option<ServingStatus> {
        let mut leadership = self.0.cell.leadership();
        let mut outage = self.0.cell.outage();
        loop {
            let status = self.status(service);
            if Some(status) != told {
                return Some(status);
            }
            tokio::select! {
                biased;
                () = self.0.stopped() => return None,
                changed = leadership.changed() => changed.ok()?,
                changed = outage.changed() => changed.ok()?,
            }
        }
    }
}

#[tonic::async_trait]
impl Health for HealthService {
    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        match self.status(&request.get_ref().service) {
            ServingStatus::ServiceUnknown => Err(Status::not_found("use the empty service name")),
            status => {
                let cause = self.0.cause_header();
                let response = HealthCheckResponse { status: status.into() };
                Ok(Response::from_parts(MetadataMap::from_headers(cause), response, Extensions::new()))
            }
        }
    }

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let start = (self.clone(), request.into_inner().service, None);
        let statuses = stream::unfold(start, |(health, service, told)| async move {
            let status = health.change(&service, told).await?;
            Some((Ok(HealthCheckResponse { status: status.into() }), (health, service, Some(status))))
        });
        Ok(Response::new(statuses.boxed()))
    }
}
