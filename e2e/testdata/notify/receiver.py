"""Receives HTTP requests on loopback, and appends one line for each to the file "received".

It responds with status 503 while the file "refuse" exists.
"""
import http.server
import os


class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        refuse = os.path.exists("refuse")
        if not refuse:
            with open("received", "ab", buffering=0) as out:
                out.write(self.path.encode() + b" " + body.replace(b"\n", b" ") + b"\n")
        self.send_response(503 if refuse else 200)
        self.end_headers()

    do_GET = do_POST

    def log_message(self, *_):
        pass


http.server.ThreadingHTTPServer(("127.0.0.1", 8099), Receiver).serve_forever()
