"""Rewrites the command lines in a text to their canonical spelling."""

from __future__ import annotations

import re

from titan.cli import aliases

_LINE = re.compile(
    r"(?<![\w./-])(?<!from )(?<!import )(?<!-m )titan ((?:\\\n|(?!titan )[^\n`|;&])+)"
)
_BARE = {"runs": "runs list", "jobs": "jobs list", "cluster ca": "cluster ca get"}
_NOUNS = (
    "pipelines|schedules|triggers|agents|dlq|budgets|channels|secrets|environments|pools|namespaces"
    "|users|cluster (?:backups|recovery-key|sso)"
)
_SHAPES = {
    "install node": "install master",
    "cluster snapshot --to": "cluster backups create --to",
    "cluster retention(?= (?:--pipeline \\S+ )?--(?:runs|jobs|for|size|files))": "cluster retention set",
}
_END = r"(?![\w-])"


def canonical(text: str) -> str:
    return _LINE.sub(lambda found: f"titan {_words(found[1])}", text)


def _words(words: str) -> str:
    for old in sorted(aliases.COMMANDS, key=len, reverse=True):
        if re.match(old + _END, words):
            words = aliases.COMMANDS[old] + words[len(old) :]
            break
    for old, new in aliases.VERBS.items():
        words = re.sub(rf"^({_NOUNS}) {old}{_END}", rf"\1 {new}", words)
    for old, new in _SHAPES.items():
        words = re.sub(f"^{old}{_END}", new, words)
    plain = re.sub(r"^install (?:--user )?(?=master|worker)", "", words)
    paths = {path: path for path in aliases.OPTIONS} | _BARE
    for start, path in paths.items():
        if any(re.match(start + _END, one) for one in (words, plain)):
            for flag, new in aliases.OPTIONS[path].items():
                if isinstance(new, str):
                    words = re.sub(rf"(?<![\w-]){flag}{_END}", new, words)
                else:
                    unit = {"-mb": "MiB", "-ms": "ms", "old": "h", "for": "d"}.get(flag[-3:], "")
                    words = re.sub(rf"({flag} \d+)(?![\w:-])", rf"\1{unit}", words)
                    words = re.sub(rf"(?<![\w-]){flag}{_END}", new.flag, words)
    return words
