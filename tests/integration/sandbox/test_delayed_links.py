"""The delay that benchmarks and tests put between a sandbox's namespaces."""

from __future__ import annotations

import os
import secrets
import shutil

import pytest

from raftctl.sandbox.network import NamespaceNetwork, free_subnet
from tests.support.faults.delay import TUN, delayed, round_trip_seconds
from tests.support.namespaces import ip

NAMES = ("a", "b", "far")


@pytest.mark.skipif(os.geteuid() != 0 or not TUN.exists() or not shutil.which("ip"), reason="needs root, TUN and ip")
def test_delay_is_only_where_it_was_asked_for_and_yields_to_a_partition() -> None:
    tag = secrets.token_hex(3)
    network = NamespaceNetwork(tag, free_subnet(int(tag, 16)), NAMES)
    try:
        network.ensure()
        routes = ip(network.namespace("a"), "route")
        with delayed(network, NAMES, lambda *ends: 0.06 if "far" in ends else 0):
            assert round_trip_seconds(network, "a", "b") < 0.06 <= round_trip_seconds(network, "a", "far")
            network.drop([("far", "a")])
            with pytest.raises(TimeoutError):
                round_trip_seconds(network, "a", "far", timeout=0.5)
        assert ip(network.namespace("a"), "route") == routes
    finally:
        network.remove()
