"""A scripted stand-in for a model, on loopback. It gets the sample wrong at first."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

PLAN = "1. Keep letters and digits in slug.py, joined by hyphens.\n2. Run the tests."
FIRST = 'def slug(title):\n    return "-".join(title.lower().split())\n'
SECOND = (
    'import re\n\n\ndef slug(title):\n    return "-".join(re.findall(r"\\w+", title.lower()))\n'
)


class StandIn(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}/v1"
        threading.Thread(target=self.serve_forever, name="stand-in", daemon=True).start()

    def answer(self, instruction: str, text: str, key: str) -> str:
        question, *lines = text.splitlines()
        match instruction.split(maxsplit=1)[0]:
            case "Plan":
                return PLAN
            case "Write":
                return f"FILE: slug.py\n```python\n{SECOND if 'tests fail' in text else FIRST}```"
            case "Split":
                return "\n".join(question.split(", and " if ", and " in question else " or "))
            case "Answer":
                return lines[0] if lines else "The pages do not say."
        return "\n".join(dict.fromkeys(lines))


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        asked = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        instruction, text = (message["content"] for message in asked["messages"])
        said = self.server.answer(instruction, text, self.headers["Authorization"])
        usage = {"total_tokens": len(instruction + text + said) // 4}
        self.send_response(200)
        self.end_headers()
        self.wfile.write(
            json.dumps({"choices": [{"message": {"content": said}}], "usage": usage}).encode()
        )

    def log_message(self, *_: object) -> None:
        pass
