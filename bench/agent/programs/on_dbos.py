import sys

from dbos import DBOS, SetWorkflowID
from model import STEPS, ask

think = DBOS.step()(ask)


@DBOS.workflow()
def agent(url: str) -> str:
    text = ""
    for _ in range(STEPS):
        text = think(url, text)
    return text


if __name__ == "__main__":
    DBOS(config={"name": "agent", "system_database_url": sys.argv[1], "enable_otlp": False})
    DBOS.launch()
    with SetWorkflowID(sys.argv[2]):
        print(agent(sys.argv[2]))
    DBOS.destroy()
