//! What a plain client sends: no limit, a topic's name, a replaced token, and one from an invalid entry.

use std::sync::atomic::{AtomicBool, Ordering};

use tenure_harness::cluster::block_on;
use tenure_harness::wait::{TIMEOUT, eventually_async};
use tenure_proto::v1::monitoring_client::MonitoringClient;
use tenure_proto::v1::ownership_client::OwnershipClient;
use tenure_proto::{error_of_status, v1};
use tenure_sdk::session::{CoordinatorClient, Repeat};

use super::manual::Group;
use super::secured_node::{SecuredNode, client};

#[test]
fn query_without_a_limit_returns_a_page_and_a_name_selects_its_topic() {
    let group = Group::start();
    let name = || group.load.group().to_string();

    block_on(async {
        let channel = group.node.connect(Some(group.node.token("ann"))).await.unwrap();
        let mut ownership = OwnershipClient::new(channel.clone());
        for (overview, expected) in [(false, 12), (true, 0)] {
            let query = v1::QueryGroupRequest { group: name(), overview, ..Default::default() };
            let page = ownership.query_group(query).await.unwrap().into_inner();
            assert_eq!((page.partitions.len(), page.next), (expected, None));
        }

        let search = v1::SearchPartitionsRequest { group: name(), ..Default::default() };
        let found = MonitoringClient::new(channel).search_partitions(search).await.unwrap();
        assert_eq!(found.into_inner().partitions.len(), 12);

        let history = |topic: &str| {
            let partition = Some(v1::Partition { topic_id: topic.to_owned(), index: 0 });
            v1::HistoryRequest { group: name(), partition, ..Default::default() }
        };
        assert_eq!(
            ownership.history(history("orders")).await.unwrap().into_inner().topic,
            "orders"
        );
        let error = error_of_status(&ownership.history(history("order")).await.unwrap_err());
        assert_eq!(error.code, "INVALID_ARGUMENT");
        assert!(error.message.contains("neither a topic ID nor the name"), "{error:?}");
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn call_on_an_open_connection_is_repeated_with_the_token_that_replaced_a_refused_one() {
    let secured = SecuredNode::start(&client("ann", "observer", "*"), "127.0.0.1").await;
    let address = secured.node.client_address().to_string();
    let client = CoordinatorClient::identified(vec![address], Some(secured.token("ann")));
    let is_first = AtomicBool::new(true);

    // The node closes the connection moments after it has read its file. Until then, it refuses the earlier token.
    let describe = async |refuses: bool| {
        let sent = client.call(Repeat::Safe, TIMEOUT, |channel| {
            let is_refused = refuses && is_first.swap(false, Ordering::Relaxed);
            async move {
                if is_refused {
                    let code = tenure_model::ErrorCode::Unauthenticated;
                    return Err(tenure_proto::status_of_error(code, "the token is unknown", ""));
                }
                OwnershipClient::new(channel).describe_cluster(v1::DescribeClusterRequest {}).await
            }
        });
        sent.await.map(drop)
    };
    assert_eq!(describe(false).await, Ok(()));
    assert_eq!(describe(true).await, Ok(()));
    secured.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_starts_with_an_invalid_client_and_a_reload_keeps_the_rights_of_one() {
    let invalid = client("payments", "member", "payments/*");
    let root = client("root", "admin", "*");
    let access = [root.clone(), client("ann", "observer", "*"), invalid].concat();
    let secured = SecuredNode::start(&access, "127.0.0.1").await;
    let status = async |name: &str| {
        let channel = secured.connect(Some(secured.token(name))).await.unwrap();
        let request = v1::ClusterStatusRequest { local: true };
        let status = v1::cluster_client::ClusterClient::new(channel).status(request).await;
        let errors = status.map(|status| status.into_inner().health.unwrap().access_errors);
        errors.map(|errors| errors.concat()).map_err(|status| error_of_status(&status).code)
    };
    assert!(status("root").await.unwrap().contains("client \"payments\""));
    assert_eq!(status("payments").await.unwrap_err(), "UNAUTHENTICATED");

    let payments = client("payments", "member", "payments-*");
    secured.set_access(&[root, client("ann", "obsrver", "*"), payments].concat());
    eventually_async(async || status("payments").await, Result::is_ok).await.unwrap();
    assert!(status("root").await.unwrap().contains("obsrver"));
    assert!(status("ann").await.is_ok());
    secured.node.stop().await;
}
