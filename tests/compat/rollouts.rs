//! A rollout that starts beside a member of 0.1.6, which acknowledges no event types.

use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure_harness::wait::eventually;
use tokio::runtime::Runtime;

use crate::deployment::{Deployment, broker, shut_down};
use crate::nodes::Nodes;
use crate::release::{CURRENT, SEVENTH, succeed};
use crate::sinks::Store;

async fn refund(_: Message, _: &mut Tx) -> Result<()> {
    Ok(())
}

#[test]
fn member_of_0_1_6_keeps_nobody_unready_and_is_reported_as_unprotected() {
    let Some(()) = SEVENTH.require_source() else { return };
    let Some(kafka) = broker(2) else { return };
    let Some(store) = Store::empty("postgres") else { return };
    let shop =
        Deployment { nodes: Nodes::start(CURRENT, 1, ""), store, kafka: &kafka, lease_ttl: "15s" };
    shop.store.load("CREATE TABLE bills (cents bigint);");

    let old =
        shop.spawn("old", SEVENTH.program("shop").args(["run", "postgres", &shop.store.url()]));
    shop.nodes.wait_for("the group", || !shop.nodes.groups().is_empty());

    let lookup =
        |name: &str| Some(shop.variables("new").into_iter().find(|(key, _)| *key == name)?.1);
    let service = Service::<Tx>::new(Settings::from_variables("shop", lookup).unwrap());
    let service = service.on(Topic::raw("orders").when_header("type", "refund"), refund);
    let status = service.status();
    let runtime = Runtime::new().unwrap();
    runtime.spawn(service.run_until(std::future::pending::<()>()));
    eventually(|| status.is_ready(), |is_ready| *is_ready);

    let why = || succeed(&mut shop.nodes.tenure(CURRENT, "why shop"));
    eventually(why, |text| text.contains("runs Tenure 0.1.6 or earlier"));
    shut_down(old);
    eventually(why, |text| !text.contains("unprotected"));
}
