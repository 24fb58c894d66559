//! Runs the start command and the ConfigMap of the Kubernetes manifest on loopback.

use std::fs;
use std::process::Command;

use tempfile::TempDir;
use tenure_harness::process::{Process, tenure_bin};
use tenure_harness::servers::free_port;
use tenure_harness::wait::until;

use super::{probe, probe_as, read};

/// Stands in for the kubelet and for cluster DNS.
struct Namespace {
    manifest: String,
    directory: TempDir,
    /// Client and Raft address of each pod.
    addresses: [[String; 2]; 3],
}

impl Namespace {
    fn new() -> Self {
        let address = |()| format!("127.0.0.1:{}", free_port());
        let namespace = Self {
            manifest: read("kubernetes/tenure.yaml"),
            directory: TempDir::new().unwrap(),
            addresses: [(); 3].map(|()| [(); 2].map(address)),
        };
        namespace.shell("tenure certs authority --cluster orders");
        namespace.make_secrets("1,2,3");
        namespace
    }

    fn shell(&self, script: &str) {
        let mut command = Command::new("sh");
        command.args(["-ec", script]).current_dir(&self.directory).env("PATH", search_path());
        let output = command.output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
    }

    fn make_secrets(&self, nodes: &str) {
        let script = fs::canonicalize("../../deploy/kubernetes/make-secrets").unwrap();
        self.shell(&format!("{} --namespace shop --nodes {nodes}", script.display()));
    }

    /// Mounts the certificate of the pod and the access file.
    fn mount_secrets(&self, volume: &str, pod: usize, id: &str) {
        let access = self.between("access.toml: ", "\n");
        let mount = format!("{volume}/etc/tenure-tls");
        self.shell(&format!(
            "mkdir -p {mount}/tenure-{pod}
            echo {access} | base64 -d > {mount}/access.toml
            cp certs/authority.pem {mount}/tenure-{pod}/ca.crt
            cp certs/shop/tenure/pod-{pod}-node-{id}.pem {mount}/tenure-{pod}/tls.crt
            cp certs/shop/tenure/pod-{pod}-node-{id}.key {mount}/tenure-{pod}/tls.key"
        ));
    }

    fn between(&self, start: &str, end: &str) -> &str {
        self.manifest.split_once(start).unwrap().1.split_once(end).unwrap().0
    }

    fn start(&self, pod: usize, volume: &str) -> Process {
        let name = format!("tenure-{pod}");
        let root = self.directory.path().join(volume);
        fs::create_dir_all(root.join("etc/tenure")).unwrap();
        fs::create_dir_all(root.join("run/tenure")).unwrap();

        let [client, raft] = &self.addresses[pod];
        let mut settings = self.between("tenure.toml: |\n", "---").replace("/var/", "var/");
        settings = settings.replace("/etc/", &format!("{}/etc/", root.display()));
        settings = settings.replace("0.0.0.0:7400", client).replace("0.0.0.0:7401", raft);
        for (peer, addresses) in self.addresses.iter().enumerate() {
            for (port, address) in [7400, 7401].iter().zip(addresses) {
                let qualified = format!("tenure-{peer}.${{POD_NAMESPACE}}.svc:{port}");
                assert!(settings.contains(&qualified), "other namespaces need {qualified}");
                settings = settings.replace(&qualified, address);
            }
        }
        let id = self.between(&format!("  {name}: \""), "\"");
        fs::write(root.join("etc/tenure/tenure.toml"), settings).unwrap();
        fs::write(root.join("etc/tenure").join(&name), id).unwrap();
        self.mount_secrets(volume, pod, id);

        let script =
            self.between("- |\n", "env:").replace("/etc/", "etc/").replace("/run/", "run/");
        let mut command = Command::new("sh");
        command.args(["-c", &script]).current_dir(root).env("PATH", search_path());
        Process::spawn(&name, command.env("POD_NAME", &name).env("POD_NAMESPACE", "shop"))
    }

    /// Repeats `tenure cluster ARGUMENTS` until it succeeds.
    fn cluster(&self, arguments: &str) {
        let mut command = Command::new(tenure_bin());
        command.arg("cluster").args(arguments.split(' '));
        command.args(["--coordinators", &self.addresses[0][0]]);
        command.current_dir(&self.directory).env("TENURE_AUTHORITY", "certs/authority.pem");
        command.env("TENURE_CERTIFICATE", "certs/admin.pem").env("TENURE_KEY", "certs/admin.key");
        until(arguments, || command.output().unwrap().status.success());
    }
}

fn search_path() -> String {
    format!("{}:/usr/bin:/bin", tenure_bin().parent().unwrap().display())
}

#[test]
fn pods_form_a_cluster_and_one_is_replaced_without_changing_the_pod_template() {
    let mut namespace = Namespace::new();
    let mut pods = [0, 1, 2].map(|pod| namespace.start(pod, &format!("volume-{pod}")));
    namespace.cluster("status");

    let [client, raft] = namespace.addresses[1].clone();
    until("readiness", || probe(&client, "/ready").is_some_and(|text| text.starts_with("200")));
    for path in ["/ready", "/live"] {
        for host in ["tenure:7400", "tenure.shop:7400", "tenure.shop.svc.cluster.local:7400"] {
            let response = probe_as(host, &client, path).unwrap();
            assert!(response.starts_with("200"), "{host}{path}: {response}");
        }
    }
    let response = probe_as("tenure.other:7400", &client, "/ready").unwrap();
    assert!(response.starts_with("403") && response.contains("http_hosts"), "{response}");

    let anonymous = Command::new(tenure_bin()).args(["groups", "--coordinators", &client]).output();
    assert!(!anonymous.unwrap().status.success(), "the manifest trusts the network");

    pods[1].kill();
    namespace.cluster("remove 2 --reason test");
    let template = namespace.between("  template:", "volumeClaimTemplates").to_owned();
    for (old, new) in [
        ("tenure-1: \"2\"", "tenure-1: \"4\""),
        ("node = 2", "node = 4"),
        ("\"bootstrap\"", "\"join\""),
    ] {
        namespace.manifest = namespace.manifest.replace(old, new);
    }
    assert_eq!(namespace.between("  template:", "volumeClaimTemplates"), template);

    namespace.make_secrets("1,4,3");
    pods[1] = namespace.start(1, "new-volume");
    namespace.cluster(&format!(
        "add-learner 4 --raft-address {raft} --client-address {client} --reason test"
    ));
    namespace.cluster("promote 4 --reason test");
    namespace.cluster("status");
}
