"""A proxy to the database whose open connections can go silent."""

import os
import select
import socket
import threading
from contextlib import suppress
from unittest.mock import patch

from psycopg.conninfo import conninfo_to_dict

from world import eventually


class Proxy:
    def __init__(self, db):
        self.db = db
        self.port = int(conninfo_to_dict(db.url)["port"])
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.url = db.url.replace(f":{self.port}/", f":{self.listener.getsockname()[1]}/")

        self.clients = []
        self.silent = set()
        # The silent connections on which the client has sent a request.
        self.waiting = set()

        # A login that the silence catches needs libpq's timeout, which the manual recommends.
        self.login_timeout = patch.dict(os.environ, PGCONNECT_TIMEOUT="20")

    def __enter__(self):
        self.login_timeout.start()
        threading.Thread(target=self.accept, daemon=True).start()
        return self

    def __exit__(self, *_):
        for each in self.listener, *self.clients:
            with suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)
        self.listener.close()
        self.login_timeout.stop()

    def accept(self):
        with suppress(OSError):
            while True:
                client, _ = self.listener.accept()
                self.clients.append(client)
                threading.Thread(target=self.forward, args=[client], daemon=True).start()

    def forward(self, client):
        server = socket.create_connection(("127.0.0.1", self.port))
        with client, server, suppress(OSError):
            while True:
                source = select.select([client, server], [], [])[0][0]
                if not (data := source.recv(65536)):
                    return

                if client not in self.silent:
                    (server if source is client else client).sendall(data)
                elif source is client:
                    self.waiting.add(client)

    def check_recovery(self, topic):
        """Checks that a running service commits after a silence, and leaves no request waiting."""
        topic.produce([1])
        self.db.has_committed(1)

        self.silent.update(self.clients)
        topic.produce([2])
        self.db.has_committed(2)

        assert self.waiting
        eventually(lambda: all(client.fileno() < 0 for client in list(self.waiting)))
