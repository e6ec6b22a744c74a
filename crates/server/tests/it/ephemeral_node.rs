//! Ephemeral nodes that outlive the sessions of their owners.

use bramah_client::{Client, EphemeralNodeState as State, Error};

use crate::discovery::cuttable::Cuttable;
use crate::discovery::{addresses, registry::short_lived};
use crate::recipes::{cell, in_long_time};

const PATH: &str = "/members/one";

async fn contents(client: &Client) -> Option<String> {
    match client.get(PATH).await {
        Err(Error::NotFound { .. }) => None,
        file => Some(String::from_utf8(file.unwrap().contents.to_vec()).unwrap()),
    }
}

/// Waits until the node has these contents; none: until it is gone.
async fn becomes(client: &Client, wanted: Option<&str>) {
    let mut watch = client.watch(PATH).await.unwrap();
    while contents(client).await.as_deref() != wanted {
        watch.next().await.unwrap();
    }
}

fn is_present(state: &State) -> bool {
    matches!(state, State::Present { .. })
}

/// It goes with its session, and comes back in the next one, with the contents that it should have then. It goes for good with
/// its owner.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn it_comes_back_after_its_session_expired() {
    let cell = cell().await;
    let (network, elsewhere) = (Cuttable::new(), &cell.clients[1]);
    in_long_time(async {
        let client = short_lived(&network, addresses(&cell)).await;
        let node = client.ephemeral_node(PATH, "first").await.unwrap();
        let State::Present { session } = node.state() else { panic!("{:?}", node.state()) };
        becomes(elsewhere, Some("first")).await;
        network.cut();
        becomes(elsewhere, None).await;
        node.set_contents("second");
        network.mend();
        becomes(elsewhere, Some("second")).await;
        let state =
            node.wait_for(|state| matches!(state, State::Present { session: now } if *now != session)).await;
        assert!(is_present(&state), "{state:?}");
        assert!(elsewhere.stat(PATH).await.unwrap().ephemeral);
        elsewhere.delete(PATH).await.unwrap();
        becomes(elsewhere, Some("second")).await;
        node.remove().await;
        assert_eq!(contents(elsewhere).await, None);
    })
    .await;
}

/// What somebody else made there between two sessions stays as it is, and as long as it is there. Then the node comes back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_others_made_meanwhile_is_left_alone() {
    let cell = cell().await;
    let (network, elsewhere) = (Cuttable::new(), &cell.clients[1]);
    in_long_time(async {
        let client = short_lived(&network, addresses(&cell)).await;
        let node = client.ephemeral_node(PATH, "ours").await.unwrap();
        network.cut();
        becomes(elsewhere, None).await;
        elsewhere.set(PATH, "theirs").await.unwrap();
        network.mend();
        let state = node.wait_for(|state| matches!(state, State::Taken { .. })).await;
        assert!(matches!(state, State::Taken { error: Error::AlreadyExists { .. } }), "{state:?}");
        assert_eq!(contents(elsewhere).await.as_deref(), Some("theirs"));
        elsewhere.delete(PATH).await.unwrap();
        node.wait_for(is_present).await;
        // It may come and go while the machine is busy, for its lease is short.
        becomes(elsewhere, Some("ours")).await;

        // Another process that wants the same: the later one has it as long as it lives.
        let rival = elsewhere.ephemeral_node(PATH, "rival").await.unwrap();
        assert_eq!(contents(elsewhere).await.as_deref(), Some("rival"));
        let state = node.wait_for(|state| matches!(state, State::Taken { .. })).await;
        assert!(matches!(state, State::Taken { .. }), "{state:?}");
        assert_eq!(contents(elsewhere).await.as_deref(), Some("rival"));
        drop(rival);
        node.wait_for(is_present).await;
        becomes(elsewhere, Some("ours")).await;
        assert!(matches!(
            {
                elsewhere.set("/for-good", "").await.unwrap();
                elsewhere.ephemeral_node("/for-good", "").await
            },
            Err(Error::AlreadyExists { .. })
        ));
    })
    .await;
}

/// Nor is a node of another process taken for the own one because it says the same.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_says_the_same_is_left_alone_too() {
    let cell = cell().await;
    let (network, elsewhere) = (Cuttable::new(), &cell.clients[1]);
    in_long_time(async {
        let client = short_lived(&network, addresses(&cell)).await;
        let node = client.ephemeral_node(PATH, "up").await.unwrap();
        let State::Present { session } = node.state() else { panic!("{:?}", node.state()) };
        network.cut();
        becomes(elsewhere, None).await;
        let rival = elsewhere.ephemeral_node(PATH, "up").await.unwrap();
        network.mend();
        let is_settled = |state: &State| match state {
            State::Present { session: now } => *now != session,
            state => matches!(state, State::Taken { .. }),
        };
        let state = node.wait_for(is_settled).await;
        assert!(matches!(state, State::Taken { .. }), "{state:?}");
        assert!(is_present(&rival.state()), "{:?}", rival.state());
        drop(rival);
        node.wait_for(is_present).await;
    })
    .await;
}
