//! Advertised addresses that are wrong or change.

use tenure_harness::cluster::Cluster;
use tenure_harness::process::Process;
use tenure_harness::wait::until;

use crate::mistakes::site::{Site, eventually, free_address, serve, suggested, tenure};

fn advertise(site: &mut Site, key: &str, old: &str, new: &str) {
    site.terminate(3);
    site.edit(3, &format!("{key} = \"{old}\""), &format!("{key} = \"{new}\""));
    site.run(3);
}

#[test]
fn wrong_client_address_is_named_and_fixed_in_the_settings() {
    let mut site = Site::start();
    let (right, dead, neighbor) = (site.client_address(3), free_address(), site.client_address(2));

    advertise(&mut site, "client_address", &right, &dead);
    eventually(
        &mut site.command("cluster"),
        4,
        &format!("node 3 advertises {dead}, which does not respond"),
    );

    advertise(&mut site, "client_address", &dead, &neighbor);
    eventually(&mut site.command("cluster"), 4, "leads to node 2");

    advertise(&mut site, "client_address", &neighbor, &right);
    site.until_healthy();
    site.assert_intact();
}

#[test]
fn raft_address_follows_the_settings_only_if_the_node_responds_there() {
    let mut site = Site::start();
    let registered = |site: &Site| site.status().unwrap().nodes[2].raft_address.clone();
    let (numeric, dead) = (site.raft_address(3), free_address());
    let named = numeric.replace("127.0.0.1", "localhost");
    let lead_elsewhere = |site: &Site| {
        if site.raft_leader().0 == 3 {
            site.change(&["transfer"]);
        }
    };

    advertise(&mut site, "raft_address", &numeric, &named);
    until("the new name", || {
        lead_elsewhere(&site);
        registered(&site) == named
    });

    advertise(&mut site, "raft_address", &named, &dead);
    until("the warning", || {
        lead_elsewhere(&site);
        (1..=2)
            .any(|node| site.node(node).lines().concat().contains(&format!("not found at {dead}")))
    });
    assert_eq!(registered(&site), named);
    site.assert_intact();
}

#[test]
fn node_on_a_new_raft_port_is_named_with_the_command_that_registers_it() {
    let mut site = Site::start();
    site.terminate(3);
    site.write();
    site.edit(3, &site.raft_address(3), &free_address());
    site.run(3);

    let problem = site.until_problem("raft_unreachable", 3);
    eventually(&mut site.command(suggested(&problem)), 0, "");
    site.until_healthy();
    site.assert_intact();
}

#[test]
fn single_node_advertises_its_new_ports() {
    let mut cluster = Cluster::start(1);
    cluster.terminate(1);
    let (client, raft) = (free_address(), free_address());
    let settings = std::fs::read_to_string(cluster.file(1)).unwrap();
    std::fs::write(cluster.file(1), settings.split_once("[[peers]]").unwrap().0).unwrap();

    let mut command = serve(&cluster.file(1));
    let _node = Process::spawn("node", command.args(["--listen", &client, "--raft-listen", &raft]));
    eventually(tenure("cluster -c").arg(&client), 0, &raft);
}
