//! Calls that are awaited outside a tokio runtime.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Duration;

use bramah_client::discovery::{CallSettings, Instance};
use bramah_client::{Client, Error, LockMode, MemberChange};
use tower::Service;

use crate::fake::Cell;

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Runs a future as an executor other than tokio does.
fn block_on<T>(work: impl Future<Output = T>) -> T {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let (mut context, mut work) = (Context::from_waker(&waker), pin!(work));
    loop {
        match work.as_mut().poll(&mut context) {
            Poll::Ready(done) => return done,
            Poll::Pending => thread::park(),
        }
    }
}

/// Timers and background tasks use the client's own runtime.
#[test]
fn calls_work_outside_of_a_runtime() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let (cell, client) = runtime.block_on(async {
        let cell = Cell::start(1).await;
        let client = cell.client().connect().await.unwrap();
        (cell, client)
    });
    let moment = Duration::from_millis(20);
    block_on(async {
        assert_eq!(client.counter("/c").increment(1).await.unwrap(), 1);
        let file = client.open("/f").write().create().await.unwrap();
        let mut watch = client.watch("/f").await.unwrap();
        file.set_contents("new").await.unwrap();
        watch.next().await.unwrap();
        let lock = client.lock("/l").await.unwrap();
        assert!(matches!(client.lock("/l").within(moment).await, Err(Error::LockHeld { .. })));
        lock.release().await.unwrap();
        let long = Duration::from_secs(30);
        assert!(file.acquire_within(LockMode::Exclusive, long).await.unwrap().is_some());
        file.close().await;
        client.status().await.unwrap();

        let registry = client.registry();
        let instance = registry.register("web", "a", Instance::new("127.0.0.1", 1)).await.unwrap();
        let settings = CallSettings { deadline: moment, ..CallSettings::default() };
        let mut nobody = registry.grpc("nobody", settings).await.unwrap().wait_for_ready();
        let call = http::Request::new(tonic::body::Body::empty());
        assert_eq!(nobody.call(call).await.unwrap_err().code(), tonic::Code::Unavailable);
        instance.deregister().await;

        let node = client.ephemeral_node("/node", "here").await.unwrap();
        node.remove().await;
        let copy = client.tree_cache("/nothing").await.unwrap();
        assert!(copy.current().await.unwrap().is_empty());
        client.close().await;
    });

    // These calls need a runtime where they are made.
    let refused = [
        block_on(cell.client().connect()).map(drop),
        block_on(cell.client().token_file("/token").without_session()).map(drop),
        block_on(Client::status_of("127.0.0.1:1", false, moment)).map(drop),
        block_on(Client::change_members("127.0.0.1:1", MemberChange::Voters(vec![1]), moment)).map(drop),
    ];
    for refused in refused {
        let error = refused.unwrap_err();
        assert!(
            matches!(&error, Error::InvalidArgument { message } if message.contains("runtime")),
            "{error:?}"
        );
    }
}
