"""The process that runs Apprise: `python -m raftctl.controller.notifications.apprise_process`.

It reads a JSON list of jobs from its standard input, and does them in parallel. When one ends, it prints a line with
the job's number and its error. No text of Apprise leaves this process, because that may have parts of a URL."""

from __future__ import annotations

import contextlib
import json
import logging
import os
import re
import signal
import ssl
import sys
import threading
import urllib.parse
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final

DEADLINE_SECONDS: Final = 30
NOT_UNDERSTOOD: Final = "Apprise does not understand this URL"
_TYPES: Final = {"critical": "failure", "warning": "warning", "info": "info", "resolved": "success"}
_BOTS: Final = ("https://oapi.dingtalk.com/robot/", "https://qyapi.weixin.qq.com/cgi-bin/webhook/")  # DingTalk, WeCom
_CAUSES: Final = {
    r"errcode=(-?[0-9]{1,9})\b": "the receiver refused the message with errcode {}",
    r"error=([1-5][0-9][0-9])\b": "the receiver answered with HTTP status {}",
    r"Connection refused": "connection refused",
    r"timed out|Timeout": "no answer in time",
    r"Name or service not known|name resolution|No address associated": "its host name does not resolve",
    r"Network is unreachable|No route to host": "no route to its host",
    r"CERTIFICATE_VERIFY_FAILED": "this machine does not trust its TLS certificate",
    r"SSL|STARTTLS": "TLS failed",
    r"\(([45][0-9][0-9]), b['\"]": "the mail server answered with code {}",
    r"no Email recipients": "it names no valid recipient",
    r"[Cc]onnection": "the connection failed",
}


class _Remarks(logging.Handler):
    """Keeps what Apprise logs about failures, for each thread."""

    def __init__(self) -> None:
        super().__init__()
        self.by_thread: dict[str, str] = {}

    def emit(self, record: logging.LogRecord) -> None:
        text, thread = record.getMessage(), str(record.threadName)
        if record.levelno >= logging.WARNING or re.match(r"[\w ]*Exception\b", text):
            self.by_thread[thread] = f"{self.by_thread.get(thread, '')}\n{text}"

    def forget(self) -> None:
        self.by_thread.pop(threading.current_thread().name, None)

    def cause(self) -> str:
        said = self.by_thread.get(threading.current_thread().name, "")
        found = (
            text.format(*match.groups()) for pattern, text in _CAUSES.items() if (match := re.search(pattern, said))
        )
        return next(found, "the receiver did not accept the message")


def main() -> None:
    signal.alarm(DEADLINE_SECONDS)
    _give_way()
    jobs = json.load(sys.stdin)
    paths = ssl.get_default_verify_paths()
    if authorities := paths.cafile or paths.capath:  # a company's own CA is there, and not in certifi
        os.environ.setdefault("REQUESTS_CA_BUNDLE", authorities)
    import apprise

    _correct_bot_requests()
    # With these values, Apprise sends in the caller's thread. In its own small pool, slow receivers would block others.
    asset = apprise.AppriseAsset(app_id="raftctl", app_desc="raftctl", async_mode=False, service_timeout=0)
    asset.image_url_mask = asset.image_url_logo = ""  # no receiver shall fetch pictures from elsewhere
    services = [apprise.Apprise.instantiate(job["url"], asset=asset) for job in jobs]
    remarks, logger = _Remarks(), logging.getLogger("apprise")
    logger.addHandler(remarks)
    logger.setLevel(logging.DEBUG)

    def run(number: int) -> None:
        service, letter, error = services[number], jobs[number]["letter"], None
        remarks.forget()
        if service is None:
            error = NOT_UNDERSTOOD
        elif letter is not None and not _send(apprise.Apprise(service, asset=asset), letter):
            error = remarks.cause()
        os.write(sys.stdout.fileno(), json.dumps([number, error]).encode() + b"\n")

    with ThreadPoolExecutor(len(jobs)) as pool:
        list(pool.map(run, range(len(jobs))))


def _send(sender: Any, letter: dict[str, Any]) -> bool:
    if sender[0].protocol == "json":
        sender[0].payload_extras.update(id=letter["id"], events=letter["events"])
    kind = _TYPES[letter["severity"]]
    return bool(sender.notify(title=letter["title"], body=letter["body"], notify_type=kind, body_format="text"))


def _correct_bot_requests() -> None:
    """Apprise encodes DingTalk's signature twice. It also misses that these bots refuse with HTTP status 200."""
    import requests

    post = requests.post

    def corrected(url: str, *arguments: Any, **options: Any) -> Any:
        if not url.startswith(_BOTS):
            return post(url, *arguments, **options)
        if "sign" in (query := options.get("params") or {}):
            query["sign"] = urllib.parse.unquote(query["sign"])  # leaves plain Base64 as it is
        answer = post(url, *arguments, **options)
        if refusal := re.search(r'"errcode"\s*:\s*"?(-?[1-9][0-9]*)', answer.text):
            raise requests.RequestException(f"errcode={refusal[1]}")
        return answer

    requests.post = corrected  # type: ignore[assignment]


def _give_way() -> None:
    """Give up the controller's CPU priority, and its protection when memory runs out."""
    with contextlib.suppress(OSError):
        os.nice(max(-os.nice(0), 0))
    with contextlib.suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text("500")


if __name__ == "__main__":
    main()
