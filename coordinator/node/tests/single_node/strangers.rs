//! Who knows a member's name, its epochs and its member epoch, and not its secret, is refused.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stranger_neither_commits_nor_rejoins_nor_ends_a_membership() {
    let Rig { node, mut client, _folder, .. } = rig().await;
    let mut ann = client.open(steady("ann", 1)).await.unwrap();
    ann.until("the partition", |assignment| assignment.partitions.len() == 1).await;
    let grant = ann.assigned(0).unwrap();
    ann.acquire(&grant).await;
    client.commit("ann", &grant, 1, 41).await.unwrap();

    let secret = b"of another process".to_vec();
    let far = v1::CommitRequest {
        group: GROUP.to_owned(),
        member: "ann".to_owned(),
        commits: vec![v1::OffsetCommit {
            partition: grant.partition.clone(),
            epoch: grant.epoch,
            sequence: 1 << 63,
            next_offset: 5_000_000_000,
            metadata: vec![],
            leader_epoch: None,
        }],
        secret: secret.clone(),
    };
    let refused = client.offsets.commit(far).await.unwrap_err();
    assert_eq!(error_of_status(&refused).code, "MEMBER_TAKEN");

    // Her id and her member epoch are in every answer of `DescribeGroup`.
    let again = v1::Join { member_epoch: ann.member_epoch, secret, ..steady("ann", 1) };
    let refused = client.open(again).await.map(drop).unwrap_err();
    assert_eq!(error_of_status(&refused).code, "MEMBER_TAKEN");

    // Her session was not taken over, and her offsets are as she left them.
    ann.heartbeat().await.unwrap();
    assert_eq!(client.committed(&partition(0)).await, Ok(Some(41)));
    assert_eq!(client.commit("ann", &grant, 2, 42).await, Ok(()));
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn join_without_a_secret_is_refused_with_the_remedy() {
    let Rig { node, mut client, _folder, .. } = rig().await;

    let refused = client.open(v1::Join { secret: vec![], ..steady("ann", 1) }).await;

    let error = error_of_status(&refused.map(drop).unwrap_err());
    assert_eq!(error.code, "INVALID_ARGUMENT");
    assert!(error.message.contains("upgrade the client"), "{error:?}");
    assert_eq!(state_of(&node).member_count(), 0);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_that_would_reorder_letters_is_not_attached() {
    let Rig { node, mut client, _folder, .. } = rig().await;
    let _ann = client.open(steady("ann", 1)).await.unwrap();
    let mut letters = v1::letters_client::LettersClient::new(channel(node.client_address()).await);
    let mut attach = async |keeps_order| {
        let group = GROUP.to_owned();
        let member = "ann".to_owned();
        let secret = SECRET.to_vec();
        let first = v1::LetterReport { group, member, secret, keeps_order, ..Default::default() };
        letters.attach(tokio_stream::once(first)).await.map(drop)
    };

    let error = error_of_status(&attach(false).await.unwrap_err());
    assert!(error.message.contains("upgrade the service"), "{error:?}");
    attach(true).await.unwrap();
    node.shutdown().await;
}
