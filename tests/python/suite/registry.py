"""A schema registry on loopback, with as much of Confluent's API as a deserializer calls."""

import json
import re
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

NOT_FOUND = 404, json.dumps({"error_code": 40403, "message": "Schema not found"})


class Registry(ThreadingHTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), Requests)
        self.config = {"url": f"http://127.0.0.1:{self.server_port}", "max.retries": 0}
        self.schemas = []
        # A status with a body, or `None` for a connection that is closed without a response.
        self.faults = []

    def prefix(self, **schema):
        """Registers a schema, and returns the bytes that its records begin with."""
        self.schemas.append(schema)
        return len(self.schemas).to_bytes(5)

    def response(self, path):
        if not (found := re.match(r"/schemas/ids/(\d+)", path)):
            return 404, json.dumps({"error_code": 404, "message": "Not Found"})
        if self.faults:
            return self.faults.pop(0)
        if int(found[1]) > len(self.schemas):
            return NOT_FOUND
        return 200, json.dumps(self.schemas[int(found[1]) - 1])


class Requests(BaseHTTPRequestHandler):
    def do_GET(self):
        if response := self.server.response(self.path):
            self.send_response(response[0])
            self.end_headers()
            self.wfile.write(response[1].encode())


@contextmanager
def serving():
    with Registry() as registry:
        threading.Thread(target=registry.serve_forever, daemon=True).start()
        try:
            yield registry
        finally:
            registry.shutdown()
