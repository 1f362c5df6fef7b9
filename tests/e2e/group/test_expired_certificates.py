"""A running MySQL group admits no member whose certificate has expired, and `status` says so."""

from __future__ import annotations

import pytest

from raftctl.sandbox.cluster import Target
from raftctl.status.advice import problems
from raftctl.status.entry import Case
from tests.support.as_root import codes, roles, sql
from tests.support.builders.server_certificates import new_issuer
from tests.support.stage import CALM, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns, pytest.mark.timeout(600)]
LIFE_SECONDS = 30


def ssl_modes(stage):
    return {sql(stage, name, "SELECT @@GLOBAL.group_replication_ssl_mode")[0][0] for name in stage.sandbox.layout.names}


def renew(stage, names, authority, days):
    issuer = new_issuer(authority, days=days)
    for name in names:
        own = new_issuer(name, issuer, days=days)
        files = {"ca.pem": issuer.certificate, "server-cert.pem": own.certificate, "server-key.pem": own.key}
        for file, data in files.items():
            (stage.data_directory(name) / file).write_bytes(data)
        sql(stage, name, "ALTER INSTANCE RELOAD TLS")


def is_blamed_on_certificate(status, member):
    return any((one.member, one.case) == (member, Case.CERTIFICATE) for each in problems(status) for one in each.causes)


def test_an_expired_certificate_is_named_as_the_cause_and_its_renewal_lets_the_member_return(distribution):
    with start_stage(settings=("engine=group", *CALM)) as stage:
        primary, (restarted, other) = roles(stage)
        assert ssl_modes(stage) == {"VERIFY_CA"}
        renew(stage, stage.sandbox.layout.names, "short-lived", LIFE_SECONDS / 86_400)
        wait_until(lambda: ssl_modes(stage) == {"REQUIRED"}, what="the expiry", timeout=LIFE_SECONDS + 45)

        with stage.writing() as writer:
            stage.sandbox.kill(restarted, Target.MYSQLD)
            status = stage.wait(lambda s: is_blamed_on_certificate(s, restarted), "the certificate to be the cause")
            assert [one.case for one in problems(status)[0].causes] == [Case.CERTIFICATE]
            refused = stage.raftctl("member", "rejoin", restarted)
            assert (refused.returncode, "member rebuild" in refused.stderr) == (1, False), refused.stderr

            renew(stage, [restarted], "renewed", 100)
            stage.wait(lambda s: codes(s) == {"mysqld-certificate"}, "its return", 150)
            assert writer.wait_for(20, 60), stage.story()
            renew(stage, [primary, other], "renewed later", 100)
        stage.verify(writer)
