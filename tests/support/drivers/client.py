"""An application on SQLAlchemy and PyMySQL. run.py describes its input and output."""

import os
import random
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from sqlalchemy import URL, Engine, create_engine, text
from sqlalchemy.exc import DBAPIError

CLIENTS, THINK_SECONDS = int(os.environ["CLIENTS"]), int(os.environ["THINK_MS"]) / 1000
INSERT, SERVER = text(f"INSERT INTO {os.environ['DB_TABLE']} VALUES (:id)"), text("SELECT @@server_id")


def transact(engine: Engine, row: int) -> str:
    stage = "connect"
    try:
        with engine.begin() as connection:
            stage = "statement"
            connection.execute(INSERT, {"id": row})
            server = connection.scalar(SERVER)
            stage = "commit"
    except DBAPIError as error:
        return f"{stage} {error.orig.args[0]}"
    return f"done {server}"


def serve(engine: Engine, row: int, stop: threading.Event) -> None:
    while not stop.is_set():
        began = time.monotonic_ns()
        outcome = transact(engine, row)
        os.write(1, f"{began} {time.monotonic_ns()} {row} {outcome}\n".encode())
        row += CLIENTS
        time.sleep(random.uniform(0, 2 * THINK_SECONDS))


def main() -> None:
    login = (os.environ[f"DB_{name}"] for name in ("USER", "PASSWORD", "HOST", "PORT", "NAME"))
    url = URL.create("mysql+pymysql", *login, query={"ssl_disabled": "true"})
    # documented settings
    timeouts = {"connect_timeout": 15, "read_timeout": 60, "write_timeout": 60}
    engine = create_engine(url, pool_size=16, pool_pre_ping=True, connect_args=timeouts)
    # end
    stop = threading.Event()
    with ThreadPoolExecutor(CLIENTS) as threads:
        served = threads.map(lambda client: serve(engine, client, stop), range(CLIENTS))
        sys.stdin.read()
        stop.set()
        list(served)  # raises what went wrong
    engine.dispose()


if __name__ == "__main__":
    main()
