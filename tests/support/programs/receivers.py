"""A webhook, a mail server and a stand-in for chat services on loopback, which keep what they get."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import email
import email.policy
import functools
import json
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from aiosmtpd.smtp import SMTP

TOKEN = "t0ken-s3cret"  # in each URL, and nowhere else


@dataclasses.dataclass
class Webhook:
    """It answers with `status`, and not before `answers` is set. `accepted` and `refused` have the JSON bodies."""

    url: str = ""
    status: int = 200
    answers: threading.Event = dataclasses.field(default_factory=threading.Event)
    accepted: list[dict] = dataclasses.field(default_factory=list)
    refused: list[dict] = dataclasses.field(default_factory=list)

    def events(self, kind, *, resolved=False):
        found = (event for message in list(self.accepted) for event in message["events"])
        return [event for event in found if (event["kind"], event["resolved"]) == (kind, resolved)]


@contextlib.contextmanager
def a_webhook(tls=None, port=0):
    hook = Webhook()
    hook.answers.set()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"]))) | {"arrived": time.monotonic()}
            hook.answers.wait()
            status = hook.status
            (hook.accepted if status == 200 else hook.refused).append(body)
            with contextlib.suppress(OSError):  # the sender has given up
                self.send_response(status)
                self.send_header("Content-Length", "0")
                self.end_headers()

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", port), Handler) as server:
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        hook.url = f"{'jsons' if tls else 'json'}://127.0.0.1:{server.server_port}/{TOKEN}"
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield hook
        finally:
            hook.answers.set()
            server.shutdown()


@contextlib.contextmanager
def a_proxy(tls_for, answer):
    """Yield the URL of an HTTPS proxy that forwards nothing. `answer(url, body)` gives the text of each reply."""

    class Service(BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers["Content-Length"])).decode()
            reply = answer(f"https://{self.headers['Host']}{self.path}", body).encode()
            self.send_response(200)
            self.send_header("Content-Length", str(len(reply)))
            self.end_headers()
            self.wfile.write(reply)

        def do_CONNECT(self):
            self.send_response(200)
            self.end_headers()
            with tls_for(self.path.partition(":")[0]).wrap_socket(self.request, server_side=True) as tunnel:
                Service(tunnel, self.client_address, self.server)

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Service) as server:
        server.socket.listen(32)
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


@dataclasses.dataclass
class MailSink:
    url: str = ""
    mails: list = dataclasses.field(default_factory=list)
    reply: str = "250 OK"

    async def handle_DATA(self, server, session, envelope):
        if self.reply.startswith("250"):
            self.mails.append(email.message_from_bytes(envelope.content, policy=email.policy.default))
        return self.reply

    def texts(self):
        return [mail.get_body(("plain",)).get_content() for mail in list(self.mails)]


@contextlib.contextmanager
def a_mail_sink(**options):
    sink, loop = MailSink(), asyncio.new_event_loop()
    session = functools.partial(SMTP, sink, hostname="sink", loop=loop, **options)
    server = loop.run_until_complete(loop.create_server(session, "127.0.0.1", 0))
    port = server.sockets[0].getsockname()[1]
    sink.url = f"mailto://127.0.0.1:{port}?from=raftctl@example.com&to=dba@example.com&+X-Token={TOKEN}"
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    try:
        yield sink
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        server.close()
        loop.close()
