"""Records `make demo` as the README's animated picture: `python -m tools.record_demo FILE.svg`."""

from __future__ import annotations

import re
import subprocess
import sys
import time
from html import escape
from pathlib import Path
from typing import Final

_DEMO: Final = Path(__file__).with_name("demo.py")
_ROWS, _ROW_PX, _WIDTH_PX, _MARGIN_PX = 20, 18, 860, 14
_READING_S: Final = 0.15  # the least time between two lines
_END_S: Final = 4.0
_COLORS: Final = {
    r"kill -9.*": "#ff7b72",
    r"\S+ leads now.*": "#e3b341",
    r"COMPLETED|all \d+ jobs were.*|demo passed": "#56d364",
    r"RUNNING": "#79c0ff",
}


def _record() -> list[tuple[float, str]]:
    """Each line, with the time at which to show it."""
    lines, began_s = [(0.0, "$ make demo")], time.monotonic()
    with subprocess.Popen([sys.executable, "-u", _DEMO], stdout=subprocess.PIPE, text=True) as demo:
        assert demo.stdout is not None
        for line in demo.stdout:
            at_s = max(time.monotonic() - began_s, lines[-1][0] + _READING_S)
            lines.append((at_s, line.rstrip()))
    if demo.returncode:
        raise SystemExit("error: the demo has failed")
    return lines


def _colored(line: str) -> str:
    text = escape(line)
    for pattern, color in _COLORS.items():
        text = re.sub(pattern, rf'<tspan fill="{color}">\g<0></tspan>', text)
    return text


def _picture(lines: list[tuple[float, str]]) -> str:
    """The lines scroll up through a window. Without animation, it shows those around the kill."""

    def shown(count: int) -> str:
        return f"transform:translateY({(_ROWS - count) * _ROW_PX}px)"

    whole_s, height_px = lines[-1][0] + _END_S, _ROWS * _ROW_PX
    frames = (f"{at_s / whole_s:.2%}{{{shown(n)}}}" for n, (at_s, _) in enumerate(lines, start=1))
    kill = next(number for number, (_, line) in enumerate(lines) if "kill -9" in line)
    rows = (
        f'<text y="{number * _ROW_PX - 5}" xml:space="preserve">{_colored(line)}</text>\n'
        for number, (_, line) in enumerate(lines, start=1)
    )
    return f"""\
<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {_WIDTH_PX} {height_px + 2 * _MARGIN_PX}">
<style>
g{{font:13px ui-monospace,Menlo,Consolas,monospace;fill:#e6edf3;{shown(kill + _ROWS // 2)}}}
@media (prefers-reduced-motion:no-preference){{g{{animation:play {whole_s:.1f}s step-end infinite}}}}
@keyframes play{{{"".join(frames)}to{{{shown(len(lines))}}}}}
</style>
<rect width="100%" height="100%" rx="8" fill="#0d1117"/>
<svg x="{_MARGIN_PX}" y="{_MARGIN_PX}" height="{height_px}"><g>
{"".join(rows)}</g></svg>
</svg>
"""


if __name__ == "__main__":
    Path(sys.argv[1]).write_text(_picture(_record()), encoding="utf-8")
