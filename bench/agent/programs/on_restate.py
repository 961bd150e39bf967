import json
import sys
from urllib.request import Request, urlopen

import restate
from model import STEPS, ask

service = restate.Service("Agent")


@service.handler()
async def run(context: restate.Context, url: str) -> str:
    text = ""
    for _ in range(STEPS):
        text = await context.run_typed("ask", ask, url=url, text=text)
    return text


app = restate.app([service])

if __name__ == "__main__":
    body, kind = json.dumps(sys.argv[2]).encode(), {"Content-Type": "application/json"}
    print(json.load(urlopen(Request(f"http://{sys.argv[1]}/Agent/run", body, kind))))
