"""What steps and adapters use of this package, and the hooks through which it sees the running code."""

from __future__ import annotations

import contextlib
import functools
import itertools
import os
import pkgutil
import sys
import traceback
import uuid
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, Final

from titan.common.singletons import singleton
from titan.common.user_log import warn
from titan.compat.steps import checkpoint, job_output, standard_input, threads
from titan.compat.steps.generators import Generators
from titan.compat.steps.history import OlderHistory
from titan.compat.steps.journal import EVENTS, Guard, Journal, refuse
from titan.compat.steps.recorder import OUTSIDE, TOO_MANY, Call, Folder
from titan.compat.steps.versions import NewestVersions
from titan.files.fileset import Look
from titan.sdk.task.context import attempt_id
from titan.sdk.task.files.changes import FileChange
from titan.sdk.task.files.places import FOLDER, TEMPORARY, places
from titan.spec.file_names import readable

_CHDIR, _RANDOM, _PLOT, _STDIN = "<chdir>", "<random>", "<plot>", "<stdin>"  # in place of a label
_CURRENT: Final[dict[int, _Attempt]] = {}  # by process; one entry


class WrittenFiles:
    """Those of one step, tool or node, with its working directory and seeded generators.

    See `Call` for the arguments.
    """

    def __init__(
        self,
        *,
        on_change: Callable[[FileChange], object] | None = None,
        has_company: bool = False,
        is_tool: bool = False,
    ) -> None:
        self._call = Call(threads.call_here(), on_change, has_company)
        self.changes, self._is_tool = self._call.changes, is_tool

    @contextlib.contextmanager
    def watched(self) -> Iterator[None]:
        """Around its code. Raises `Conflict` if that could not have the files of earlier calls."""
        call, attempt, before = self._call, _current(), _working_directory()
        states = attempt.generators.states(is_tool=self._is_tool) if attempt else {}
        drawn, output = _drawn(), attempt.output.content() if attempt else b""
        standard_input.report_reads(_note_read)
        with contextlib.ExitStack() as stack:
            for journal in attempt.journals.values() if attempt else ():
                journal.begin(call)
                stack.push(functools.partial(journal.end, call))
            stack.callback(self._add_reads)
            stack.callback(self._add_output, output)
            if attempt:
                stack.callback(self._publish, attempt.checkpoint, attempt.checkpoint.look())
            with threads.inside(call):
                yield
        if call.has_moved and (now := _working_directory()) != before:
            call.add(FileChange(uuid.uuid4().hex, now, place=_CHDIR))
        if _drawn() > drawn and not call.opened:
            call.add(FileChange(uuid.uuid4().hex, "", place=_PLOT))
        if attempt:
            self._add_states(attempt.generators.changed(states, is_tool=self._is_tool))

    def use_spare_room(self, spare: NewestVersions) -> None:
        """Let a step that is neither nested nor concurrent record versions beyond the limit."""
        if self._call.above is None and not self._call.has_company:
            self._call.spare = spare

    def _add_output(self, before: bytes) -> None:
        if (attempt := _current()) and (after := attempt.output.content()) != before:
            self._call.add(attempt.output.change(before, after))

    def _publish(self, folder: checkpoint.Checkpoint, before: Look | None) -> None:
        if not folder.publish_changes(before):
            self._call.add(FileChange("", "", place=checkpoint.PLACE))

    def _add_reads(self) -> None:
        count, self._call.read_chars = self._call.read_chars, 0
        if count:
            self._call.add(FileChange("", "", offset=count, place=_STDIN))

    def note_draw(self) -> None:
        """In place of `watched`, for code that has only used the generator of `random`."""
        if attempt := _current():
            others = attempt.generators.states() | {"random": b""}
            self._add_states(attempt.generators.changed(others, is_tool=False))

    def _add_states(self, states: dict[str, bytes]) -> None:
        for first, state in states.items():
            self._call.add(FileChange(uuid.uuid4().hex, first, content=state, place=_RANDOM))

    def repeat(self, changes: Sequence[FileChange]) -> None:
        """In place of its code. The calls around it record the changes too."""
        if (attempt := _current()) is None:
            return
        for place, group in itertools.groupby(changes, lambda one: one.place):
            found = list(group)
            if place == _CHDIR:
                os.chdir(attempt.move(found[-1].path))
                continue
            for change in found if place == _RANDOM else ():
                attempt.generators.advance(change.path, change.content)
            for change in found if place == job_output.PLACE else ():
                attempt.output.repeat(change)
            if place == _STDIN:
                standard_input.pass_over(sum(one.offset or 0 for one in found))
            if place == TOO_MANY:
                refuse(
                    "an earlier attempt wrote too many files that cannot be restored",
                    hint="keep such files on a volume, and start a new run",
                )
            if place == checkpoint.PLACE:
                warn("unrestored_file", checkpoint.WARNING)
            if place == _PLOT:
                attempt.lacks_figure = True
            if place in attempt.journals:
                attempt.journals[place].repeat(found, inside=self._call.above, move=attempt.move)
            for change in found:
                (self._call.above or OUTSIDE).add(change)


def note_output(data: bytes) -> None:
    """The running code has set the job's output through the SDK."""
    if (attempt := _current()) is None:
        return
    attempt.output.loss = ""
    if (call := threads.call_here()) is not None:
        call.add(attempt.output.change(b"", data, is_set=True))


def _note_read(count: int) -> None:
    if (call := threads.call_here()) is not None:
        call.read_chars += count


def _drawn() -> int:
    """Grows as code draws on pyplot's open figures."""
    registry = getattr(sys.modules.get("matplotlib._pylab_helpers"), "Gcf", None)
    figures = (one.canvas.figure for one in registry.get_all_fig_managers()) if registry else ()
    return sum(len(axes.get_children()) for one in figures for axes in one.axes)


def _is_saving_figure() -> bool:
    return any(one.f_code.co_name == "savefig" for one, _ in traceback.walk_stack(sys._getframe()))


def _working_directory() -> str:
    with contextlib.suppress(OSError):  # it was removed
        return os.fspath(Path.cwd())
    return "/"


class _Attempt:
    def __init__(
        self,
        history: OlderHistory,
        holds_secret: Callable[[bytes], object],
        artifacts: Sequence[str],
    ) -> None:
        self.id, self.guard, own = attempt_id(os.environ), Guard(), places()
        self.generators, self.output = Generators(), job_output.JobOutput(holds_secret)
        self.checkpoint = checkpoint.Checkpoint()
        self.lacks_figure = False  # that a replayed call has drawn, and neither saved nor closed
        self.journals = {
            label: Journal(
                _folder(root, label, os.getpid()),
                self.guard,
                history,
                holds_secret=holds_secret,
                artifacts=artifacts if label == FOLDER else (),
            )
            for label, root in own.items()
            if label in (FOLDER, TEMPORARY)
        }
        self.move = history.move
        history.check_files, history.has_effects = self._finish, True
        if history.earlier_places:
            _report_status()

    def _finish(self) -> None:
        self.output.finish()
        for journal in self.journals.values():
            journal.finish()

    def on_event(self, event: str, args: tuple[Any, ...]) -> None:
        if self.guard.is_held():
            return
        if self.lacks_figure and event == "open" and _is_saving_figure():
            refuse(
                "what an earlier attempt drew on an open figure cannot be restored",
                hint="draw and save a figure in one step, tool or node, and start a new run",
            )
        # In a shared process, an earlier attempt's objects can still clean up.
        if (
            self.move.targets
            and args
            and not (event == "os.remove" and not os.path.lexists(args[0]))
        ):
            self._refuse_earlier(args[event == "subprocess.Popen"], is_look=event == "os.stat")
        for journal in self.journals.values():
            journal.on_event(event, args)

    def _refuse_earlier(self, given: object, *, is_look: bool) -> None:
        """By now, another job may have that folder. A traceback may look for its sources."""
        if (now := self.move(given)) is given or str(given).endswith(".py"):
            return
        if not is_look or os.path.lexists(str(now)):
            refuse(
                f"{readable(str(given))} is in the folder of an earlier attempt",
                hint="keep relative paths in files and objects, and start a new run",
            )


def start_files(
    history: OlderHistory, *, holds_secret: Callable[[bytes], object], artifacts: Sequence[str]
) -> None:
    """Before each step. The first call of a process walks the job's folder."""
    if _current() is None and places():
        _install()
        _CURRENT.clear()
        _CURRENT[os.getpid()] = _Attempt(history, holds_secret, artifacts)


def has_open_files() -> bool:
    """Whether this process writes to files of the job's folders, other than logs."""
    return bool(
        (attempt := _current()) and any(it.has_open_files() for it in attempt.journals.values())
    )


def _current() -> _Attempt | None:
    found = _CURRENT.get(os.getpid())
    return found if found and found.id == attempt_id(os.environ) else None


@functools.lru_cache(maxsize=2)
def _folder(root: str, label: str, _pid: int) -> Folder:
    return Folder(root, label=label)


@singleton
def _install() -> None:
    def audit(event: str, args: tuple[Any, ...]) -> None:
        if event in EVENTS and (attempt := _current()) is not None:
            attempt.on_event(event, args)

    sys.addaudithook(audit)
    threads.install()


@singleton
def _report_status() -> None:
    """Asking whether a file exists has no audit event. Only a retry needs one."""
    usual = os.stat

    class Status:  # a function would become a method as the attribute of a class
        def __call__(self, path: Any, **how: Any) -> os.stat_result:
            if (attempt := _current()) is not None:
                attempt.on_event("os.stat", (path,))
            return usual(path, **how)

        def __reduce__(self) -> tuple[Any, ...]:
            return pkgutil.resolve_name, ("os:stat",)

    setattr(os, "stat", functools.wraps(usual)(Status()))  # noqa: B010
    for abilities in os.supports_fd, os.supports_dir_fd, os.supports_follow_symlinks:
        abilities.add(os.stat)
