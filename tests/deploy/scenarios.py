"""The procedures of docs/operate/kubernetes.md. Each scenario continues from the previous one."""

import json
import os
import re
import shlex
import ssl
import urllib.request

from namespace import ROOT, TIMEOUT_SECONDS, Namespace, eventually

LAST_RELEASE = "93e1df0"


def setting(name):
    return os.environ[f"TENURE_TEST_{name}"]


def voters(status):
    return sorted(node["node"] for node in status["nodes"] if node["voter"])


def start_load(shop):
    script = shlex.quote(str(ROOT / "tests/deploy/in_pod.py"))
    kafka = shlex.quote(f"--from-literal=kafka={setting('KAFKA')}")
    shop.run(
        f"kubectl create secret generic load --from-file={script} {kafka} --from-file=database-url"
    )
    shop.apply((ROOT / "tests/deploy/load.yaml").read_text(), setting("SERVICE_IMAGE"))
    shop.repeat("kubectl exec load -- test -e /scratch/sent")


def scale_service(shop, replicas):
    shop.run(f"kubectl scale deployment billing --replicas {replicas}")
    eventually(lambda: shop.pods("billing"), lambda pods: len(pods) == replicas)

    def shares():
        members = shop.tenure("describe billing")["members"]
        return [member["owned"] for member in members]

    eventually(shares, lambda found: found == [6 // replicas] * replicas)


def assert_lost_volumes_form_no_cluster(shop):
    shop.run("kubectl delete pvc -l app=tenure --wait=false")
    shop.run("kubectl delete pods -l app=tenure")
    for pod in range(3):
        shop.repeat(f"kubectl logs tenure-{pod} | grep 'waiting for the other.*missing.:.{{}}'")
    done = shop.attempt("kubectl exec tenure-0 -- tenure groups")
    assert done.returncode != 0 and "waits for the start of its cluster" in done.stderr, done


def commands_of_the_manual_install_a_cluster_and_a_service(shop):
    (shop.directory / "client.properties").write_text(f"bootstrap.servers={setting('KAFKA')}\n")
    (shop.directory / "database-url").write_text(setting("DATABASE_URL"))
    shop.set_values(
        image=setting("IMAGE"),
        nodes=[1, 2, 3],
        clients={"billing": {"role": "member", "groups": ["billing"]}},
        resources={"requests": {"cpu": "50m"}},
    )

    page = (ROOT / "docs/operate/kubernetes.md").read_text()
    commands = re.search(r"```sh\n(.*?)```", page, re.S)[1]
    commands = re.sub(r"\bshop\b", shop.name, commands)
    commands = commands.replace("registry.example/billing:1", setting("SERVICE_IMAGE"))
    for command in commands.splitlines():
        if "deploy/service" in command:
            start_load(shop)
        shop.run(command)
        if "create namespace" in command:
            policy = "pod-security.kubernetes.io/enforce=restricted"
            shop.run(f"kubectl label namespace {shop.name} {policy}")

    assert voters(shop.healthy()) == [1, 2, 3]


def service_scales_from_one_to_three_pods_and_back(shop):
    for replicas in [1, 3, 1]:
        scale_service(shop, replicas)
        shop.audit()


def deploy_release(shop, version, field):
    """Rolls out a release whose handler reads this field of an order."""
    program = f"exec(open('billing.py').read().replace('value.order', 'value.{field}'))"
    container = {
        "name": "billing",
        "command": ["/venv/bin/python", "-c", program],
        "env": [{"name": "TENURE_LABELS", "value": f"version={version}"}],
    }
    patch = json.dumps({"spec": {"template": {"spec": {"containers": [container]}}}})
    shop.run(f"kubectl patch deployment billing --patch {shlex.quote(patch)}")


def deploy_bad_release(shop: Namespace) -> None:
    """Returns when its first member is drained, and the others have stored its orders."""
    deploy_release(shop, "bad", "absent")
    shop.repeat("kubectl exec tenure-0 -- tenure why billing | grep -qz 'version bad.*is drained'")
    shop.audit()


def settled_service(shop: Namespace, replicas: int = 3) -> dict[str, tuple[str, int]]:
    """Waits for the end of a rollout and for pods with equal shares; returns the pods."""
    scale_service(shop, replicas)
    shop.run(f"kubectl rollout status deployment/billing --timeout {TIMEOUT_SECONDS}s")
    return shop.pods("billing")


def bad_rollout_is_rolled_back_without_a_restart(shop: Namespace) -> None:
    old = settled_service(shop)
    deploy_bad_release(shop)

    shop.run("kubectl rollout undo deployment/billing")
    assert settled_service(shop) == old


def hanging_rollout_halts_and_its_rollback_completes(shop: Namespace) -> None:
    old = settled_service(shop, replicas=2)
    deploy_release(shop, "hangs", 'order + __import__("time").sleep(3600)')
    shop.repeat(
        "kubectl exec tenure-0 -- tenure why billing | grep -qz 'version hangs.*calls hung'"
    )
    shop.audit()

    # This outlasts minReadySeconds.
    assert shop.attempt("kubectl rollout status deployment/billing --timeout 70s").returncode != 0
    assert old.items() <= shop.pods("billing").items()

    shop.run("kubectl rollout undo deployment/billing")
    assert settled_service(shop, replicas=2) == old


def bad_rollout_halts_and_its_fix_rolls_out(shop):
    status = "kubectl rollout status deployment/billing --timeout"
    old = settled_service(shop)
    deploy_bad_release(shop)

    # This outlasts the probation, and then minReadySeconds.
    assert shop.attempt(f"{status} 200s").returncode != 0
    halted = shop.pods("billing")
    assert len(halted) == 4 and old.items() <= halted.items(), (old, halted)

    deploy_release(shop, "fixed", "order")
    shop.run(f"{status} {TIMEOUT_SECONDS}s")
    eventually(lambda: not shop.pods("billing").keys() & halted.keys())
    scale_service(shop, 1)


def pod_without_credentials_is_refused(shop):
    manifest = (ROOT / "deploy/kubernetes/backup-reader.yaml").read_text()
    shop.apply(manifest, setting("IMAGE"))
    shop.repeat("kubectl exec -i backup-reader -- true")
    authority = (shop.directory / "certs/authority.pem").read_text()

    groups = f"kubectl exec -i backup-reader -- tenure groups -c tenure.{shop.name}.svc:7400"
    plain = shop.attempt(groups)
    assert plain.returncode != 0 and "this port speaks TLS" in plain.stderr, plain

    shop.run("kubectl exec -i backup-reader -- sh -c 'cat > /dev/shm/ca.crt'", authority)
    anonymous = shop.attempt(f"{groups} --authority /dev/shm/ca.crt")
    assert anonymous.returncode != 0 and "authentication is required" in anonymous.stderr, anonymous
    shop.run("kubectl delete pod backup-reader")


def operator_works_through_any_one_address(shop):
    follower = (shop.values["nodes"].index(shop.healthy()["raft_leader"]) + 1) % 3
    admin = f"certs/{shop.name}/tenure/client-admin"

    with shop.port_forward(f"pod/tenure-{follower}") as address:
        files = f"--authority certs/authority.pem --certificate {admin}.pem --key {admin}.key"
        tenure = f"tenure -c {address} {files}"
        shop.run(f"{tenure} rebalance billing --reason outside")
        assert "nothing is wrong" in shop.repeat(f"{tenure} why billing")
        assert voters(json.loads(shop.run(f"{tenure} cluster --output json"))) == [1, 2, 3]

        tls = ssl.create_default_context(cafile=shop.directory / "certs/authority.pem")
        tls.load_cert_chain(shop.directory / f"{admin}.pem", shop.directory / f"{admin}.key")
        with urllib.request.urlopen(f"https://{address}/", context=tls) as page:
            assert page.status == 200

    service = f"tenure.{shop.name}.svc.cluster.local:7400"
    shop.run(f"kubectl exec tenure-0 -- tenure rebalance billing -c {service} --reason inside")


def invalid_client_stops_no_node(shop):
    client = "--set 'clients.payments.role=member,clients.payments.groups={payments/*}'"
    done = shop.attempt(f"helm upgrade tenure deploy/helm -f values.yaml {client}")
    assert done.returncode != 0 and "/clients/payments" in done.stderr, done

    shop.helm("upgrade", f"{client} --skip-schema-validation")
    shop.run("kubectl delete pod tenure-2")
    shop.repeat("kubectl logs tenure-2 | grep 'is no group'")
    shop.run(f"kubectl wait pod/tenure-2 --for condition=Ready --timeout {TIMEOUT_SECONDS}s")

    shop.helm("upgrade")
    # The kubelet would take a minute to update the mounted Secret.
    shop.run("kubectl annotate pods -l app=tenure refreshed=now")
    assert voters(shop.healthy()) == [1, 2, 3]


def rolling_restart_keeps_the_majority(shop):
    nodes, service = shop.pods("tenure"), shop.pods("billing")
    with shop.keeping_the_majority():
        shop.run("kubectl rollout restart sts/tenure")
        shop.healthy()

    assert not set(nodes.values()) & set(shop.pods("tenure").values())
    assert shop.pods("billing") == service


def deleted_pod_of_the_leader_returns(shop):
    pod = shop.values["nodes"].index(shop.healthy()["raft_leader"])
    with shop.keeping_the_majority():
        shop.run(f"kubectl delete pod tenure-{pod}")
        assert voters(shop.healthy()) == [1, 2, 3]


def cluster_forms_again_after_all_pods_are_deleted(shop):
    cluster = shop.healthy()["cluster_id"]
    shop.run("kubectl delete pods -l app=tenure")
    assert shop.healthy()["cluster_id"] == cluster


def node_that_lost_its_volume_is_replaced_while_the_others_run(shop):
    def lose_volume():
        shop.run("kubectl delete pvc data-tenure-1 --wait=false")
        shop.run("kubectl delete pod tenure-1")

    before = shop.pods("tenure")
    lose_volume()
    shop.repeat("kubectl logs tenure-1 | grep 'has an empty directory'")

    for change, refusal in [
        ("nodes={1}", "Rebuild the"),
        ("image=other", "Replace a node"),
        ("nodes={1,2,4}", "pod tenure-2 is ready as node 3"),
    ]:
        done = shop.attempt(f"helm upgrade tenure deploy/helm -f values.yaml --set '{change}'")
        assert done.returncode != 0 and refusal in done.stderr, done

    # A mistyped ID is taken back, and does not use up the lower ones.
    shop.helm("upgrade", "--set 'nodes={1,44,3}'")
    shop.helm("upgrade")

    shop.run("kubectl exec tenure-0 -- tenure cluster remove 2 --reason 'volume lost'")
    shop.set_values(nodes=[1, 4, 3])
    shop.helm("upgrade")
    secrets = f"deploy/kubernetes/make-secrets --namespace {shop.name} --nodes 1,4,3"
    shop.run(f"{secrets} | kubectl apply --server-side -f -")
    lose_volume()
    shop.repeat("kubectl exec tenure-1 -- sh /etc/tenure/join")

    assert voters(shop.healthy()) == [1, 3, 4]
    after = shop.pods("tenure")
    assert [after[pod] == before[pod] for pod in sorted(before)] == [True, False, True]


def mistakes_of_the_operator_change_no_node(shop):
    before = shop.pods("tenure")
    done = shop.attempt("helm upgrade tenure deploy/helm -f values.yaml --set settings=no_such=1")
    assert done.returncode != 0 and "tenure-preflight" in done.stderr, done
    shop.run("kubectl logs tenure-preflight | grep 'unknown field'")

    # The first revision was installed with the bootstrap mode and with node 2.
    shop.run("helm rollback tenure 1")
    data = json.loads(shop.run("kubectl get configmap tenure -o json"))["data"]
    assert data["tenure-1"] == "4" and 'start = "join"' in data["tenure.toml"], data
    assert shop.pods("tenure") == before


def installation_over_kept_volumes_is_checked_and_keeps_the_cluster(shop):
    cluster = shop.healthy()["cluster_id"]
    shop.run("helm uninstall tenure")

    done = shop.attempt("helm install tenure deploy/helm -f values.yaml --set 'nodes={1}'")
    assert done.returncode != 0 and "Rebuild the" in done.stderr, done

    shop.helm("install")
    assert shop.healthy()["cluster_id"] == cluster


def lag_reporter_reports_a_group_without_members(shop):
    shop.run("kubectl create secret generic kafka --from-file=client.properties")
    shop.run("kubectl scale deployment billing --replicas 0")
    eventually(lambda: not shop.pods("billing"))

    shop.helm("upgrade", "--set lagReporter.secret=kafka")
    eventually(lambda: shop.tenure("describe billing")["group"]["lag_waiting_ms"])

    shop.helm("upgrade")
    scale_service(shop, 1)


def backup_of_the_cron_job_is_restored_on_empty_volumes(shop):
    # Nothing but the backup can carry this setting into the new cluster.
    shop.run("kubectl exec tenure-0 -- tenure cluster settings backoff_ms=1234 --reason test")
    shop.helm("upgrade", "--set backup.claim=tenure-backup")
    shop.run("kubectl create job backup --from cronjob/tenure-backup")
    shop.run(f"kubectl wait job/backup --for condition=Complete --timeout {TIMEOUT_SECONDS}s")
    shop.uninstall()

    shop.apply((ROOT / "deploy/kubernetes/backup-reader.yaml").read_text(), setting("IMAGE"))
    name = shop.repeat("kubectl exec backup-reader -- sh -c 'ls /backup/tenure-*'").strip()
    shop.run(f"kubectl exec backup-reader -- cat {name} > tenure.backup")
    shop.run("kubectl delete pod backup-reader")

    restore = "kubectl exec -i tenure-0 -- sh /etc/tenure/restore < tenure.backup"
    shop.helm("install", "--set bootstrap=false")
    shop.repeat("kubectl exec tenure-0 -- test -e /var/lib/tenure/node/identity.toml")
    shop.run(restore)
    shop.run("kubectl delete pod tenure-0")
    for pod in [1, 2]:
        shop.repeat(f"kubectl exec tenure-{pod} -- sh /etc/tenure/join")

    assert voters(shop.healthy()) == [1, 3, 4]
    assert "1234" in json.dumps(shop.tenure("cluster settings"))
    assert "has data" in shop.attempt(restore).stderr
    # The service continues without a coordinator, so the audit alone would not show that it joined.
    scale_service(shop, 1)


def upgrade_from_the_last_release_keeps_the_majority(shop):
    def image(name):
        return "--set " + shlex.quote(f"image={setting(name)}")

    shop.uninstall()
    archive = f"git -C {shlex.quote(str(ROOT))} archive --prefix released/ {LAST_RELEASE}"
    shop.run(f"{archive} deploy/helm | tar -x")
    shop.run(f"helm install tenure released/deploy/helm -f values.yaml {image('OLD_IMAGE')}")
    old = shop.healthy()
    scale_service(shop, 1)
    shop.audit()

    with shop.keeping_the_majority():
        shop.run(f"helm upgrade tenure deploy/helm --reuse-values {image('IMAGE')}")
        new = shop.healthy()

    assert new["cluster_id"] == old["cluster_id"]
    assert 'start = "join"' in shop.run("kubectl get configmap tenure -o yaml")
    images = shop.run("kubectl get pods -l app=tenure -o jsonpath='{..spec.containers[0].image}'")
    assert images.split() == [setting("IMAGE")] * 3


def single_node_forms_a_cluster(shop):
    shop.uninstall()
    shop.set_values(nodes=[1])
    shop.helm("install")
    assert voters(shop.healthy()) == [1]
    scale_service(shop, 1)


def pods_fit_a_quota_and_an_assigned_user(shop):
    def wait(what, condition):
        shop.run(f"kubectl wait {what} --for condition={condition} --timeout {TIMEOUT_SECONDS}s")

    shop.uninstall()
    shop.run("kubectl create quota memory --hard limits.memory=64Gi")
    eventually(lambda: shop.run("kubectl get quota memory -o jsonpath='{.status.hard}'"))
    user = {"runAsUser": 1000650000, "runAsGroup": None, "fsGroup": 1000650000}
    shop.set_values(pod={"securityContext": user, "labels": {"team": "shop"}})
    shop.helm("install")
    assert shop.run("kubectl exec tenure-0 -- id -u").strip() == "1000650000"

    # Other settings make the upgrade start its preflight pod.
    more = "backup.claim=tenure-backup,lagReporter.secret=kafka,settings=queues.commands=9999"
    shop.helm("upgrade", f"--set {more}")
    shop.healthy()
    shop.run("kubectl create job quota --from cronjob/tenure-backup")
    wait("job/quota", "Complete")
    wait("deployment/tenure-lag", "Available")
    assert "tenure-0" in shop.run("kubectl get pods -l team=shop")

    shop.run("kubectl delete quota memory")
    shop.set_values(pod={})


def failed_installation_is_repeated_and_lost_volumes_form_no_cluster(shop):
    shop.uninstall()
    shop.set_values(nodes=[1, 4, 3])
    options = "--set image=localhost/absent:1 --rollback-on-failure --timeout 20s"
    done = shop.attempt(f"helm install tenure deploy/helm -f values.yaml {options}")
    assert done.returncode != 0 and "data-tenure-2" in shop.run("kubectl get pvc"), done

    shop.helm("install")
    assert voters(shop.healthy()) == [1, 3, 4]
    assert_lost_volumes_form_no_cluster(shop)


def apply_rendered(shop: Namespace, template: str) -> None:
    """Applies the hook first, as the manual requires. Helm prints it after the StatefulSet."""
    shop.run(f"{template} --show-only templates/configmap.yaml | kubectl apply -f -")
    shop.run(f"{template} | kubectl apply -f -")


def rendered_chart_forms_a_cluster_only_while_bootstrap_is_set(shop):
    template = "helm template tenure deploy/helm -f values.yaml"
    shop.uninstall()
    apply_rendered(shop, template)
    assert voters(shop.healthy()) == [1, 3, 4]

    # GitOps tools apply hooks, but compare only the other objects.
    template += " --set bootstrap=false"
    done = shop.attempt(f"{template} --no-hooks | kubectl diff -f -")
    assert done.returncode == 1 and "checksum/configuration" in done.stdout, done

    apply_rendered(shop, template)
    assert_lost_volumes_form_no_cluster(shop)
    shop.run(f"{template} | kubectl delete -f -")


def plain_manifest_forms_a_cluster(shop):
    manifest = (ROOT / "deploy/kubernetes/tenure.yaml").read_text()
    secrets = f"deploy/kubernetes/make-secrets --namespace {shop.name} --nodes 1,2,3"

    shop.uninstall()
    shop.run(f"{secrets} | kubectl apply --server-side -f -")
    shop.apply(manifest.replace("cpu: 500m", "cpu: 50m"), setting("IMAGE"))

    addresses = [f"tenure-{pod}.{shop.name}.svc:7400" for pod in range(3)]
    assert [node["client_address"] for node in shop.healthy()["nodes"]] == addresses


# The table is audited after each of these.
UNDER_LOAD = [
    commands_of_the_manual_install_a_cluster_and_a_service,
    service_scales_from_one_to_three_pods_and_back,
    bad_rollout_is_rolled_back_without_a_restart,
    hanging_rollout_halts_and_its_rollback_completes,
    bad_rollout_halts_and_its_fix_rolls_out,
    pod_without_credentials_is_refused,
    operator_works_through_any_one_address,
    invalid_client_stops_no_node,
    rolling_restart_keeps_the_majority,
    deleted_pod_of_the_leader_returns,
    cluster_forms_again_after_all_pods_are_deleted,
    node_that_lost_its_volume_is_replaced_while_the_others_run,
    mistakes_of_the_operator_change_no_node,
    installation_over_kept_volumes_is_checked_and_keeps_the_cluster,
    lag_reporter_reports_a_group_without_members,
    backup_of_the_cron_job_is_restored_on_empty_volumes,
    upgrade_from_the_last_release_keeps_the_majority,
    single_node_forms_a_cluster,
]
ALL = [
    *UNDER_LOAD,
    pods_fit_a_quota_and_an_assigned_user,
    failed_installation_is_repeated_and_lost_volumes_form_no_cluster,
    rendered_chart_forms_a_cluster_only_while_bootstrap_is_set,
    plain_manifest_forms_a_cluster,
]
