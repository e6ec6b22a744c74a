//! An operator ends a session: the client distrusts its locks, and then lets them pass on.

use std::time::Duration;

use bramah_client::{LockStatus, LostReason};
use tokio::time::{sleep, timeout};

use crate::fake::{Cell, address};

const SOON: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn a_revoked_holder_distrusts_its_lock_and_confirms() {
    for is_connected in [true, false] {
        let cell = Cell::start(2).await;
        let holder = cell.client().connect().await.unwrap();
        let rival = cell.client().addresses(address(2)).seed(2).connect().await.unwrap();
        let lock = holder.lock("/l").await.unwrap();
        if !is_connected {
            cell.kill(1);
        }
        cell.revoke(lock.handle().session());
        let _next = timeout(SOON, rival.lock("/l")).await.expect("the holder confirms").unwrap();
        assert_eq!(lock.status(), LockStatus::Lost(LostReason::SessionExpired));
        assert_eq!(holder.expiry_reason().unwrap(), "an operator ended the session");
        assert_eq!(holder.counter("/c").increment(1).await, Ok(1), "it continues in a new session");
    }
}

#[tokio::test(start_paused = true)]
async fn the_confirmation_can_wait_until_the_client_closes() {
    let cell = Cell::start(1).await;
    let holder = cell.client().confirm_revocation_on_close().connect().await.unwrap();
    let lock = holder.lock("/l").await.unwrap();
    cell.revoke(lock.handle().session());
    assert_eq!(timeout(SOON, lock.lost()).await, Ok(LostReason::SessionExpired));
    sleep(5 * SOON).await;
    assert_eq!(cell.sessions(), 1);
    holder.close().await;
    assert_eq!(cell.sessions(), 0);
}
