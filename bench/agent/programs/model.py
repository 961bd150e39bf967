"""The model as all four agents ask it."""

import urllib.request

STEPS = 5


def ask(url: str, text: str) -> str:
    _post(f"{url}/before", text)  # where the bench kills between two calls
    return _post(f"{url}/model", text)


def _post(url: str, text: str) -> str:
    with urllib.request.urlopen(url, text.encode(), timeout=60) as answer:
        return answer.read().decode()
