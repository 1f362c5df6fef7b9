"""The URLs of docs/operate/notifications.md, with the real Apprise. Servers on loopback play the services."""

from __future__ import annotations

import base64
import hmac
import json
import re
import ssl
import tempfile
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

import pytest
from aiosmtpd.smtp import AuthResult

from raftctl.bootstrap.credentials.cluster_ca import issue_node
from raftctl.controller.notifications import receivers
from raftctl.notifications import model
from raftctl.secret import Secret
from tests.support.builders.api_server import AUTHORITY, NOW, write_pair
from tests.support.programs.receivers import a_mail_sink, a_proxy

PAGE = (Path(__file__).resolve().parents[3] / "docs/operate/notifications.md").read_text()
URLS = re.findall(r"`(\w+://[^`]+)`", PAGE.partition("| service | URL |")[2].partition("\n\n")[0])
MESSAGE = model.trial("orders", "db1", 0)
SECRET, SIGNING_BOT, PLAIN_BOT = "SEC" + "0a" * 32, "1b" * 32, "2c" * 32
KEY, TELEGRAM_BOT = "693a91f6-7abc-4bc4-97a0-0ec2aaaa5aaa", "123456789:AAb-c_D"
VALUES = {
    "SECRET@ACCESS_TOKEN": f"{SECRET}@{SIGNING_BOT}",
    "ACCESS_TOKEN": PLAIN_BOT,
    "BOT_TOKEN/CHAT_ID": f"{TELEGRAM_BOT}/-1001234",
    "TOKEN": KEY,
    "KEY": KEY,
}
WECOM = f"https://qyapi.weixin.qq.com/cgi-bin/webhook/send?key={KEY}"
REPLIES = {
    "https://hooks.slack.com/services/T000/B000/XXXX": "ok",
    f"https://oapi.dingtalk.com/robot/send?access_token={PLAIN_BOT}": '{"errcode":0,"errmsg":"ok"}',
    f"https://oapi.dingtalk.com/robot/send?access_token={SIGNING_BOT}": '{"errcode":0,"errmsg":"ok"}',
    WECOM: '{"errcode":0,"errmsg":"ok"}',
    f"https://open.feishu.cn/open-apis/bot/v2/hook/{KEY}/": '{"code":0}',
    f"https://open.larksuite.com/open-apis/bot/v2/hook/{KEY}": '{"code":0}',
    f"https://api.telegram.org/bot{TELEGRAM_BOT}/sendMessage": '{"ok":true}',
    "https://example.com/path": '{"errcode":200}',  # the reply of one's own webhook means nothing
}


def is_signed(url):
    query = dict(parse_qsl(urlsplit(url).query))
    digest = hmac.digest(SECRET.encode(), f"{query.get('timestamp')}\n{SECRET}".encode(), "sha256")
    return query.get("sign") == base64.b64encode(digest).decode()


@pytest.fixture
def tls_for(tmp_path, monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", str(write_pair(tmp_path, "ca", AUTHORITY)[0]))
    monkeypatch.delenv("REQUESTS_CA_BUNDLE", raising=False)

    def context(host):
        tls, pair = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), issue_node(AUTHORITY, "chat", host, now=NOW, uid="chat")
        tls.load_cert_chain(*write_pair(Path(tempfile.mkdtemp(dir=tmp_path)), "chat", pair))
        return tls

    return context


@pytest.fixture
def delivered(tls_for, monkeypatch):
    accepted = []

    def answer(url, body):
        address = url.partition("&")[0]
        if address not in REPLIES or (SIGNING_BOT in url and not is_signed(url)):
            return json.dumps({"errcode": 310000, "code": 19001, "errmsg": url})
        if "orders" in body:
            accepted.append(address)
        return REPLIES[address]

    with a_proxy(tls_for, answer) as proxy:
        for name, value in {"https_proxy": proxy, "http_proxy": proxy, "no_proxy": ""}.items():
            monkeypatch.setenv(name, value)
            monkeypatch.setenv(name.upper(), value)
        yield accepted


def send(*urls):
    return receivers.send_to_all([Secret(url) for url in urls], MESSAGE)


def test_each_service_gets_the_message(delivered) -> None:
    over_https = [url for url in URLS if not url.startswith(("mailto", "json:"))]
    urls = [re.sub("|".join(VALUES), lambda found: VALUES[found[0]], url) for url in over_https]
    assert set(send(*urls, WECOM)) == {None}
    assert sorted(delivered) == sorted([*REPLIES, WECOM])


def test_a_refusal_with_http_status_200_is_an_error(delivered) -> None:
    errors = send(f"dingtalk://SECwrong@{SIGNING_BOT}", "wecombot://wrong", "feishu://wrong", "lark://wrong")
    assert errors[:2] == ["the receiver refused the message with errcode 310000"] * 2
    assert (all(errors), delivered) == (True, [])


@pytest.mark.filterwarnings("ignore:Session.login_data")
def test_mail_with_a_login_and_through_a_relay(tls_for) -> None:
    def log_in(_server, _session, _envelope, _mechanism, login):
        return AuthResult(success=tuple(login) == (b"NAME", b"p@ss"), handled=False)

    strict = {"tls_context": tls_for("127.0.0.1"), "require_starttls": True, "auth_required": True}
    with a_mail_sink(**strict, authenticator=log_in) as server, a_mail_sink() as relay:
        urls = [
            re.sub(r"//[^?]+", f"//{urlsplit(sink.url).netloc}", url).replace("PASSWORD", "p%40ss")
            for url, sink in zip([url for url in URLS if url.startswith("mailto")], (server, relay), strict=True)
        ]
        assert send(*urls) == [None, None]
    assert (len(server.mails), len(relay.mails)) == (1, 1)
