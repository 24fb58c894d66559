//! A halted rollout in the web UI.

use tenure::NoTx;
use tenure::prelude::*;
use tenure_harness::pipeline::{Database, Pipeline, eventually};

use super::ui::Ui;

const ERROR: &str = "no <b>VAT</b> rate";

async fn bill(_: Message<i64>, _: &mut NoTx, version: usize) -> Result<()> {
    if version == 1 { Ok(()) } else { Err(std::io::Error::other(ERROR).into()) }
}

#[test]
fn new_members_stand_beside_the_settled_ones_until_they_are_accepted() {
    let Some(browser) = Ui::start() else { return };
    let Some(pipeline) = Database::postgres("").and_then(|db| Pipeline::new(db, 4)) else { return };
    let name = pipeline.name.as_str();
    let runtime = tokio::runtime::Runtime::new().unwrap();

    for version in [1_usize, 2] {
        let lookup = |key: &str| match key {
            "TENURE_LABELS" => Some(format!("version={version}")),
            "TENURE_REPORT_RECORDS" => Some("on".to_owned()),
            _ => Some(pipeline.variables().into_iter().find(|(found, _)| *found == key)?.1),
        };
        let service = Service::<NoTx>::new(Settings::from_variables(name, lookup).unwrap());
        let service = service.with_state(version).on(name, bill);
        let status = service.status();
        runtime.spawn(service.run_until(std::future::pending::<()>()));
        eventually(|| status.is_ready(), |is_ready| *is_ready);
    }

    browser.open(&format!("http://{}/#{name}", pipeline.cluster.addresses()[0]));
    browser.shows("#rollout", "In progress");
    let members = || pipeline.cluster.group(name).members;
    eventually(members, |all| all.iter().all(|member| member.owned == 2));
    (0..4).for_each(|index| pipeline.produce(index, &["1"]));

    for text in ["Halted", "Version 2: 1 new member", "Version 1: 1 settled member", ERROR] {
        browser.shows("#rollout", text);
    }

    // A verdict needs a further failure after the first trial.
    let why_under_load = || {
        (0..4).for_each(|index| pipeline.produce(index, &["1"]));
        pipeline.why("@")
    };
    eventually(why_under_load, |why| why.contains("is drained"));
    browser.shows("main .diagnosis strong", "version 2) fails with");
    assert!(!browser.text().contains("fails with retry"), "the error comes first");
    browser.shows("main .diagnosis p", "Next: roll back version 2");
    browser.shows("main .diagnosis h3 + ul", "version 1)");
    browser.check_layouts("rollout");

    browser.act("#rollout", "Accept release");
    browser.has(0, "#rollout");
}
