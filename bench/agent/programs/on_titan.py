import sys

from model import STEPS, ask

from titan.sdk import TitanClient, step, task


@task
def agent(url: str) -> str:
    text = ""
    for _ in range(STEPS):
        text = step("ask", ask, url, text)
    return text


if __name__ == "__main__":
    print(TitanClient(sys.argv[1]).submit(agent, sys.argv[2]).result())
