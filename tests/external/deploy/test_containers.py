"""The recipes for Compose and Docker, on a real Docker engine."""

import json

import pytest

from tests.external.deploy.machine import BUILD_S_MAX
from tests.external.deploy.manual import expect_mail, recipe, save_search

pytestmark = [pytest.mark.external, pytest.mark.timeout(2 * BUILD_S_MAX)]
COMPOSE = "docker compose -f deploy/compose.yaml"
MAILS = f"{COMPOSE} logs --no-log-prefix site"
SITE = f"{COMPOSE} exec -T site"
KEY = "docker exec alerts cat /keys/site.json"


def test_with_compose_the_job_board_mails_through_a_reboot_and_a_recovery(machine):
    assert "#login=" in machine.run(recipe("docker compose"), timeout_s=BUILD_S_MAX)
    save_search(machine)
    expect_mail(machine, MAILS, "Python-first")

    assert machine.run(f"{SITE} sh -c 'id -un; ls -A /keys; test ! -e /volume'") == "www-data\nsite.json"
    refusal = machine.run(f"! {SITE} env -u PUBSUB_CLUSTER_CREDENTIALS pubsub-cluster list")
    assert "the cluster requires a key" in refusal
    on_the_host = f"{recipe('docker cp')} /opt/alerts/bin/pubsub-cluster account whoami --json"
    assert json.loads(machine.run(on_the_host))["account"] == "site"
    assert all(json.loads(line) for line in machine.run("docker logs alerts").splitlines())

    key = machine.run(KEY)
    machine.reboot()
    expect_mail(machine, MAILS, "Python-rebooted")
    assert machine.run(KEY) == key

    # Only the archive and the site's own database survive.
    machine.run(recipe("full docker exec"))
    machine.run(f"{COMPOSE} down; docker volume rm alerts alerts_keys")
    recovery = f"ARCHIVE=$(echo /var/backups/alerts/*/*.tar.gz)\n{recipe('docker run --rm -i')}"
    assert "from a backup of" in machine.run(recovery)
    machine.run(f"{recipe('docker compose')} docker exec alerts pubsub-cluster queue resume --all")
    expect_mail(machine, MAILS, "Python-recovered")
    assert machine.run(KEY) != key

    # The site is left running with a key that no longer works.
    machine.run("docker exec alerts rm /keys/site.json; docker restart alerts")
    machine.wait_for("[ $(docker inspect --format '{{.RestartCount}}' alerts-site-1) -gt 0 ]")
    expect_mail(machine, MAILS, "Python-rotated")


def test_the_image_alone_serves_the_console_and_adds_no_account(machine):
    assert "#login=" in machine.run(recipe("docker build"))
    machine.wait_for("curl -sf 127.0.0.1:8080/readyz")
    assert "site" not in machine.run("docker exec alerts pubsub-cluster account list --json")


def test_the_image_runs_as_any_user_of_group_0_and_reads_its_settings(machine):
    machine.run("""
        mkdir /etc/pubsub-cluster
        echo 'http = "0.0.0.0:8081"' >/etc/pubsub-cluster/cluster.toml
        docker run -d --user 123456:0 -v /etc/pubsub-cluster:/etc/pubsub-cluster -p 8081:8081 pubsub-cluster
    """)
    machine.wait_for("curl -sf 127.0.0.1:8081/readyz")


@pytest.mark.parametrize("buildkit", [0, 1])
def test_no_builder_copies_a_key_from_the_checkout(machine, buildkit):
    copied = machine.run(f"""
        touch site.json deploy/site.json
        sed '/^RUN/,$d' deploy/Dockerfile >deploy/only-copy
        DOCKER_BUILDKIT={buildkit} docker build --quiet -f deploy/only-copy -t only-copy .
        docker run --rm only-copy find /src -maxdepth 2
    """)
    assert "/src/pyproject.toml" in copied and "site.json" not in copied


def test_a_sites_tests_pass_against_a_container(machine):
    commands = recipe("docker run", "guides/testing.md")
    assert " passed" in machine.run(f"cd examples/job_board; PATH=/opt/alerts/bin:$PATH\n{commands}")
