"""A model behind any address that speaks OpenAI's chat completions, paid from the run's budget."""

import argparse
import json
import os
import urllib.request
from dataclasses import dataclass

from titan.errors import Conflict
from titan.sdk import current, step

ANSWER_TOKENS_MAX = 2000
TIMEOUT_S = 300


@dataclass(frozen=True)
class Model:
    url: str
    name: str
    secret: str = ""  # the name of the cluster's secret that holds the key

    @property
    def secrets(self) -> list[str]:
        return [self.secret] if self.secret else []

    def ask(self, purpose: str, instruction: str, text: str, *, prepaid: int = 0) -> str:
        """One call as a step: a later attempt gets the answer without asking or paying again.

        Answers "" when the budget does not allow it. `prepaid`: tokens that `reserve` has put aside.
        """
        return step(purpose, self._paid, instruction, text, prepaid)

    def _paid(self, instruction: str, text: str, prepaid: int) -> str:
        """Reserve first and settle afterwards, so that calls side by side cannot overdraw the budget."""
        reserved = prepaid or reserve(len((instruction + text).encode()))
        if not reserved:
            return ""
        answer = step("model", self._complete, instruction, text)
        used = (answer.get("usage") or {}).get("total_tokens", reserved)
        step("refund", _spend, min(used - reserved, 0))
        return answer["choices"][0]["message"]["content"]

    def _complete(self, instruction: str, text: str) -> dict:
        messages = [{"role": "system", "content": instruction}, {"role": "user", "content": text}]
        body = {"model": self.name, "messages": messages, "max_tokens": ANSWER_TOKENS_MAX}
        headers = {"Content-Type": "application/json"}
        if self.secret:
            headers["Authorization"] = f"Bearer {os.environ[self.secret]}"
        url = f"{self.url.rstrip('/')}/chat/completions"
        request = urllib.request.Request(url, json.dumps(body).encode(), headers)
        with urllib.request.urlopen(request, timeout=TIMEOUT_S) as answer:
            return json.load(answer)


def reserve(prompt_bytes: int) -> int:
    """Put aside the most that a call can cost, a token being at least a byte; 0 when that is not left."""
    return step("reserve", _spend, prompt_bytes + ANSWER_TOKENS_MAX)


def _spend(tokens: int) -> int:
    try:
        current().spend("tokens", tokens)
    except Conflict as error:
        if error.reason != "budget_exhausted":
            raise
        return 0
    return tokens


def parse(parser: argparse.ArgumentParser) -> tuple[argparse.Namespace, Model]:
    """The command line with the options of both agents, and the model that it names."""
    parser.add_argument("--url", help="such as http://127.0.0.1:11434/v1; without it, the stand-in")
    parser.add_argument("--model", default="default", help="the model's name")
    parser.add_argument("--secret", default="", help="the cluster's secret that holds the key")
    parser.add_argument("--tokens", type=int, default=200_000, help="the budget")
    options = parser.parse_args()
    if options.url is None:
        from stand_in import StandIn

        print("no --url: a scripted stand-in answers")
        options.url = StandIn().url
    return options, Model(options.url, options.model, options.secret)
