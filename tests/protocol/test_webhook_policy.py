"""The webhook policy as a pure function: nothing here resolves a name or opens a connection."""

from pathlib import Path

import pytest

from pubsub_cluster.base.errors import CallerError, StartError
from pubsub_cluster.cli.config_file import command_config
from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.protocol.queues import Webhook
from pubsub_cluster.protocol.webhook_policy import AddressPolicy

PUBLIC = "93.184.216.34 172.32.0.1 2606:2800:220:1::1 ::ffff:93.184.216.34 64:ff9b::5db8:d822"
NOT_PUBLIC = """
    0.0.0.0 0.1.2.3 10.0.0.1 100.64.0.1 127.0.0.1 127.9.9.9 169.254.1.1 172.16.0.1 192.0.0.100 192.0.2.1
    192.88.99.1 192.168.1.1 198.18.0.1 224.0.0.1 240.0.0.1 255.255.255.255 168.63.129.16
    :: ::1 ::10.0.0.1 ::ffff:10.0.0.1 ::ffff:0:a00:1 64:ff9b::a00:1 64:ff9b:1::1 100::1 2001::1 2001:db8::1
    2002:a00:1::1 2606:2800::5efe:a00:1 3fff::1 fc00::1 fe80::1 fe80::1%eth0 fec0::1 ff0e::1 127.1 example.com
"""


def test_only_public_addresses_are_allowed_by_default():
    addresses = PUBLIC.split() + NOT_PUBLIC.split()
    assert [one for one in addresses if AddressPolicy().allows("example.com", one)] == PUBLIC.split()


def test_listed_networks_and_names_are_allowed():
    policy = AddressPolicy(["10.1.0.0/16", "::1", "Hooks.Internal", "bücher.test"])
    for address in ("10.1.2.3", "::ffff:10.1.2.3", "::1", "93.184.216.34"):
        assert policy.allows("example.com", address)
    for host in ("hooks.internal", "hooks.internal.", "xn--bcher-kva.test"):
        assert policy.allows(host, "192.168.0.1")
    for host in ("example.com", "a.hooks.internal", "hooks.internal.example.com", "10.1.2.3"):
        assert not policy.allows(host, "10.2.0.1")


@pytest.mark.parametrize(
    "url", ["https://example.com/a?b=c", "HTTP://a_b.test:81", "http://10.0.0.1/", "http://[2606:2800::1]:8/"]
)
def test_valid_webhooks_pass(url):
    assert AddressPolicy(["10.0.0.1"]).check(Webhook(url, headers={"Authorization": "Bearer x"})) is None


@pytest.mark.parametrize(
    ("url", "headers", "message"),
    [
        ("ftp://example.com/?SECRET", {}, "scheme"),
        ("example.com/SECRET", {}, "host"),
        ("", {}, "host"),
        ("http://user:SECRET@example.com/", {}, "password"),
        ("http://example.com:SECRET/", {}, "port"),
        ("http://example.com:0/", {}, "port"),
        ("http://[SECRET/", {}, "host"),
        ("http://example.com/\r\nSECRET", {}, "control"),
        ("http://example.com\\@10.0.0.1/", {}, "backslash"),
        ("http://10.0.0.1/?SECRET", {}, "webhook_allow"),
        ("http://[::ffff:127.0.0.1]/", {}, "not public"),
        ("http://2130706433/", {}, "host"),
        ("http://0x7f.0x1/", {}, "host"),
        ("http://127.0.0.1./", {}, "host"),
        ("http://example.com/", {"Host": "SECRET"}, "cannot set"),
        ("http://example.com/", {"content-length": "1"}, "cannot set"),
        ("http://example.com/", {"Webhook-Id": "SECRET"}, "cannot set"),
        ("http://example.com/", {"Key": "SECRET\r\nX: 1"}, "invalid value"),
        ("http://example.com/", {"Key": "SECRET\n"}, "invalid value"),
        ("http://example.com/", {"Key: SECRET": ""}, "invalid name"),
        ("http://example.com/", {"Key": "SECRET" * 3_000}, "too large"),
    ],
)
def test_invalid_webhooks_are_refused_without_quoting_secrets(url, headers, message):
    with pytest.raises(CallerError, match=message) as refusal:
        AddressPolicy().check(Webhook(url, headers=headers))
    assert "SECRET" not in str(refusal.value.to_dict())


@pytest.mark.parametrize(
    "allow", ["10.0.0.0/8", [5], [""], ["10.0.0.1/8"], ["host:80"], ["http://host"], ["*.test"], ["10.0.0"]]
)
def test_an_invalid_setting_is_refused(allow):
    with pytest.raises(StartError, match="webhook_allow"):
        ClusterConfig(Path("data"), webhook_allow=allow)


def test_the_option_overrides_the_file(tmp_path):
    file = tmp_path / "cluster.toml"
    file.write_text('webhook_allow = ["10.0.0.0/8"]')
    config = command_config(file, {"webhook_allow": None, "data_dir": tmp_path})
    assert config.webhook_allow == ("10.0.0.0/8",)
    assert command_config(file, {"webhook_allow": ("a.test",)}).webhook_allow == ("a.test",)
