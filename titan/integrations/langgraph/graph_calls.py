"""Decides whether a retry starts or resumes an unfinished call of a durable graph.

A call's token marks every checkpoint that it writes. If the thread's newest checkpoint has the token, the
call resumes as LangGraph does, with None as its input. If the thread is where the call found it, the input
is sent again, without the parts of a `Command` that have already been stored.
"""

from __future__ import annotations

import asyncio
import dataclasses
import re
import uuid
from typing import Any, Final, cast

from langchain_core.messages import BaseMessage
from langchain_core.runnables import RunnableConfig
from langchain_core.runnables.config import merge_configs
from langgraph.constants import START
from langgraph.pregel import Pregel
from langgraph.types import Command, StateSnapshot

from titan.errors import Conflict
from titan.integrations.langgraph.messages import add_new, add_prompts, messages_in
from titan.integrations.langgraph.saver import CALL_MARK, NO_TASK, TitanSaver
from titan.integrations.langgraph.stream_items import StreamItems
from titan.sdk import current, step

Graph = Pregel[Any, Any, Any, Any]
_INTERRUPT_ID: Final = re.compile(r"[0-9a-f]{32}")


class GraphCall:
    """One call that changes a thread. After `begin`, pass `config` and `options` to the graph."""

    def __init__(
        self, graph: Graph, *, kind: str, given: Any, config: RunnableConfig | None, options: Any
    ) -> None:
        self._graph, self._saver = graph, cast("TitanSaver", graph.checkpointer)
        self._kind, self._given = kind, given
        self.config = merge_configs(config)
        self.options = options | {"durability": "sync"}
        self.token = ""
        self._thread, self._namespace, _ = place_in(graph, config)
        self._start: dict[str, Any] = {}  # the value of its first step
        self._is_new = False  # no earlier attempt has begun it
        self._items: StreamItems | None = None

    def begin(self) -> None:
        """Take the call's first step."""
        self._adopt(step("graph call", key=self._key())(self._look))

    async def abegin(self) -> None:
        """See `begin`."""

        async def look() -> dict[str, Any]:
            return await asyncio.to_thread(self._look)

        self._adopt(await step("graph call", key=self._key())(look))

    def _key(self) -> object:
        """Without a thread, only the graph and its settings tell concurrent calls apart."""
        inputs = [self._kind, self._thread, _without_message_ids(self._given)]
        if not self._thread:
            settings = merge_configs(self._graph.config, self.config).get("configurable")
            inputs += self._graph.name, [*self._graph.nodes], settings, self.options.get("context")
        return current()._key_of_inputs(*inputs)

    def _look(self) -> dict[str, Any]:
        """Describe the thread as the call finds it."""
        self._is_new = True
        add_prompts(messages_in(self._given))
        start: dict[str, Any] = {"token": uuid.uuid4().hex, "head": None}
        if not self._thread:
            return start
        if (left := self._saver.streams.pop(self._thread, None)) is not None:
            left.store_rest()
        start["head"], _ = self._saver._newest(self._thread, self._namespace)
        if isinstance(self._given, Command) and start["head"]:
            state = self._graph.get_state(merge_configs(self.config, self._on_thread()))
            start["pending"] = sorted({interrupt.id for interrupt in state.interrupts})
            start["questions"] = self._saver._questions(self._thread, among=start["pending"])
            start["updates"] = self._count_updates()
        return start

    def _adopt(self, start: dict[str, Any]) -> None:
        self._start, self.token = start, start["token"]
        self._thread = self._thread or self.token
        mark: RunnableConfig = {"metadata": {CALL_MARK: self.token}}
        self.config = merge_configs(self.config, self._on_thread(), mark)
        if self._kind == "stream":
            prefix = self._saver._stream_prefix(self._thread, self.token)
            asked = self.options.get("stream_mode") or self._graph.stream_mode
            self._items = StreamItems(self._saver._client, prefix=prefix, asked=asked)
            self.options["stream_mode"] = self._items.modes

    def _on_thread(self) -> RunnableConfig:
        return {"configurable": {"thread_id": self._thread}}

    def earlier_items(self) -> list[Any]:
        """Return what earlier attempts have streamed, and the resumed graph will not."""
        if self._items is None or self._is_new:
            return []
        current()._restore_files_of_nodes()  # the reader of these items may use them
        return self._items.load({row.id for _, row in self._saver._rows(self._thread, "")})

    def pass_on(self, item: object) -> list[Any]:
        """Note an item of the graph's stream, and return what the caller gets for it."""
        if self._items is None:
            return [item]
        self._saver.streams[self._thread] = self._items
        if checkpoint := self._items.mark_in(item):
            self._items.store(checkpoint)
        return self._items.for_caller(item)

    async def apass_on(self, item: object) -> list[Any]:
        """See `pass_on`, which blocks only for a mark."""
        if self._items is not None and self._items.mark_in(item):
            return await asyncio.to_thread(self.pass_on, item)
        return self.pass_on(item)

    def add_messages(self) -> None:
        """Add what the call has appended to the state's `messages` to the job's conversation."""
        if "messages" not in self._graph.channels:
            return
        known = messages_in(self._given)
        if head := self._start["head"]:
            known += self._messages_at(head)
        add_new(self._messages_at(None), known=known)

    def _messages_at(self, checkpoint: str | None) -> list[BaseMessage]:
        found = self._saver._channel(
            "messages", thread=self._thread, namespace=self._namespace, id_=checkpoint
        )
        return messages_in({"messages": found})

    def finish(self) -> None:
        """Delete what only a retry needed. Nobody can continue a thread that the caller did not name."""
        if self._saver.streams.get(self._thread) is self._items:
            self._saver.streams.pop(self._thread, None)
        if self._thread == self.token:
            self._saver.delete_thread(self.token)
        elif self._items is not None:
            self._saver._delete(self._saver._keys(self._items.prefix))

    def own_checkpoint(self) -> RunnableConfig | None:
        """Return the thread's newest checkpoint, if an earlier attempt of this call wrote it.

        Raises `Conflict` if anything else has changed the thread since the call began.
        """
        if self._is_new:
            return None
        newest, token = self._saver._newest(self._thread, self._namespace)
        if token == self.token:
            place = {"checkpoint_ns": self._namespace, "checkpoint_id": newest}
            return {"configurable": {"thread_id": self._thread, **place}}
        if newest != self._start["head"]:
            raise self._refusal("the thread has been changed or deleted since")
        return None

    def remaining_input(self) -> Any:
        """Return what the graph still has to be given."""
        own = self.own_checkpoint()
        while (
            own and self._items and own["configurable"]["checkpoint_id"] not in self._items.marked
        ):
            # Its items were not stored. LangGraph repeats them from the writes of the one before.
            self._saver._delete_checkpoint(own)
            own = self.own_checkpoint()
        if not self._is_new:
            if self._items is None:
                current()._restore_files_of_nodes()
            state = self._graph.get_state(self._on_thread(), subgraphs=True)
            if self._is_at_breakpoint(self._graph, state, options=self.options):
                raise self._refusal(
                    "it had just stopped at a breakpoint, which resuming would pass"
                )
        if own is not None:
            self.config["configurable"].pop("checkpoint_id", None)  # or it would fork again
            return None
        return self._rest_of(self._given) if "pending" in self._start else self._given

    def _rest_of(self, command: Command[Any]) -> Command[Any] | None:
        """Address answers by ID, so that a repeated one never reaches a node's next question."""
        answers, pending = command.resume, self._start["pending"]
        if answers is not None and not _is_by_id(answers) and len(pending) == 1:
            answers = {pending[0]: answers}
        if self._is_new:
            return dataclasses.replace(command, resume=answers)
        if isinstance(answers, dict) and _is_by_id(answers):
            delivered = {
                interrupt
                for task, (interrupts, count) in self._start["questions"].items()
                if self._saver._count_answers(self._thread, task=task) > count
                for interrupt in interrupts
            }
            answers = {key: answer for key, answer in answers.items() if key not in delivered}
        if self._count_updates() == self._start["updates"]:
            return dataclasses.replace(command, resume=answers)
        return None if answers is None else Command(resume=answers)

    def _count_updates(self) -> int:
        """Count the writes that commands have left on the checkpoint at which the call begins."""
        saved = self._saver.get_tuple(merge_configs(self.config, self._on_thread()))
        writes = (saved.pending_writes if saved else None) or ()
        return sum(task == NO_TASK and channel != "__resume__" for task, channel, _ in writes)

    def _is_at_breakpoint(self, graph: Any, state: StateSnapshot, *, options: Any) -> bool:
        """Tell whether this call has reached `interrupt_before` or `interrupt_after`, at any depth."""
        metadata = state.metadata or {}
        if state.next and metadata.get(CALL_MARK) == self.token and metadata["source"] == "loop":
            before = options.get("interrupt_before") or graph.interrupt_before_nodes
            after = options.get("interrupt_after") or graph.interrupt_after_nodes
            if _includes(before, state):
                return True
            parent = state.parent_config
            if after and parent and _includes(after, self._graph.get_state(parent)):
                return True
        subgraphs = dict(graph.get_subgraphs())
        return any(
            self._is_at_breakpoint(subgraphs[task.name], task.state, options={})
            for task in state.tasks
            if isinstance(task.state, StateSnapshot)
        )

    def _refusal(self, why: str) -> Conflict:
        """Return an error that fails the job even if the program catches it."""
        error = Conflict(
            f"a call on the thread {self._thread!r} cannot be resumed: {why}",
            hint="start a new run",
            reason="step_not_replayable",
        )
        current()._note_if_refusal(error)
        return error


def place_in(graph: Graph, config: RunnableConfig | None) -> tuple[str, str, str | None]:
    """Return the thread, or "" if there is none, and the namespace and checkpoint of a call."""
    given = merge_configs(graph.config, config).get("configurable", {})
    thread = "" if given.get("thread_id") is None else str(given["thread_id"])
    return thread, given.get("checkpoint_ns") or "", given.get("checkpoint_id")


def _includes(breakpoints: Any, state: StateSnapshot) -> bool:
    nodes = {task.name for task in state.tasks} - {START}
    return bool(nodes if breakpoints == "*" else nodes.intersection(breakpoints))


def _is_by_id(answers: object) -> bool:
    """Tell whether LangGraph takes this as a map from interrupts to their answers."""
    return isinstance(answers, dict) and all(_INTERRUPT_ID.fullmatch(str(key)) for key in answers)


def _without_message_ids(value: Any) -> Any:
    """LangGraph gives the caller's messages random IDs in place, which a replayed call does not."""
    if isinstance(value, BaseMessage):
        return [value.type, value.content]
    if isinstance(value, Command):
        return _without_message_ids([value.update, value.resume])
    if isinstance(value, dict):
        is_message = "content" in value
        kept = (key for key in value if not (is_message and key == "id"))
        return {key: _without_message_ids(value[key]) for key in kept}
    if isinstance(value, list | tuple):
        return [_without_message_ids(item) for item in value]
    return value
