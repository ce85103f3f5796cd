"""A store over TLS that wants a length on every POST, and issues the credentials of a container. It keeps nothing.

Usage: strict.py PEM-FILE. Prints its URL, and runs until it is killed.
"""

import http.server
import ssl
import sys


class Store(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def log_message(self, *_):
        pass

    def answer(self, status, body=b""):
        self.send_response(status)
        self.send_header("ETag", '"1"')
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        is_known = self.headers["Authorization"] == "container-token"
        self.answer(200 if is_known else 401, b'{"AccessKeyId": "role", "SecretAccessKey": "secret"}')

    def do_POST(self):
        if "Content-Length" not in self.headers:
            self.answer(411)
            return
        self.rfile.read(int(self.headers["Content-Length"]))
        if "Credential=role/" not in self.headers["Authorization"]:
            self.answer(403, b"<Error><Code>InvalidAccessKeyId</Code><Message>Unknown.</Message></Error>")
        else:
            self.answer(200, b"<Result><UploadId>1</UploadId></Result>")

    def do_PUT(self):
        self.do_POST()

    def do_DELETE(self):
        self.answer(204)


server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Store)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(sys.argv[1])
server.socket = context.wrap_socket(server.socket, server_side=True)
print(f"https://127.0.0.1:{server.server_port}", flush=True)
server.serve_forever()
