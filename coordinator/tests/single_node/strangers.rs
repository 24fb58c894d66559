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
