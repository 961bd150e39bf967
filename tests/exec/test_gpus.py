"""Which GPUs a worker offers, and which of them each job is shown. `nvidia-smi` is a stand-in."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from tests.exec.fake_master import FakeMaster
from tests.exec.running import StartWorker, bundle, result
from tests.exec.support import order, until
from titan.calls.values import decode_result, encode_call
from titan.exec.host.gpu_cards import GpuCards
from titan.exec.host.gpus import Card, Cards, find_gpus
from titan.exec.isolation import sandbox
from titan.exec.isolation.container import Engine
from titan.ids import AttemptId
from titan.spec.model import Call, JobSpec
from titan.spec.values import resources

ONE, TWO, THREE = (f"GPU-{n * 4}-0000" for n in "abc")


@pytest.fixture
def smi(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Three cards of one kind."""
    program = tmp_path / "bin/nvidia-smi"
    program.parent.mkdir()
    lines = "\\n".join(f"{name}, 81920" for name in (ONE, TWO, THREE))
    program.write_text(f"#!/bin/sh\nprintf '{lines}\\n'\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{program.parent}:/usr/bin:/bin")


@pytest.mark.usefixtures("smi")
@pytest.mark.parametrize(
    ("shown", "names"),
    [
        (None, [ONE, TWO, THREE]),
        ("1", [TWO]),
        (" 2, 0", [THREE, ONE]),
        ("GPU-bbbb", [TWO]),
        ("MIG-1234", ["MIG-1234"]),
        ("0,7,1", [ONE]),  # CUDA stops at the first that is not there
        ("", []),
        ("-1", []),
    ],
)
def test_a_worker_offers_the_cards_that_it_was_given(shown: str | None, names: list[str]) -> None:
    found = find_gpus({} if shown is None else {"CUDA_VISIBLE_DEVICES": shown})
    assert [card.name for card in found.cards] == names
    assert found.resources.get("gpus", 0) == len(names)


def test_cards_that_differ_keep_the_number_that_cuda_gives_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    program = tmp_path / "nvidia-smi"
    program.write_text("#!/bin/sh\necho GPU-small, 8192\necho GPU-large, 81920\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    pinned = {"CUDA_VISIBLE_DEVICES": "0"}
    assert find_gpus(pinned).cards == (Card("0"),)
    by_place = {**pinned, "CUDA_DEVICE_ORDER": "PCI_BUS_ID"}
    assert find_gpus(by_place).cards == (Card("GPU-small", 8192),)


def test_cards_of_amd_have_a_variable_of_their_own(tmp_path: Path) -> None:
    for number, gpu in enumerate(("0", "4711", "4712")):  # the first is the processor
        node = tmp_path / f"class/kfd/kfd/topology/nodes/{number}"
        node.mkdir(parents=True)
        (node / "gpu_id").write_text(f"{gpu}\n")
    nothing = tmp_path / "nothing"
    found = find_gpus({}, proc=nothing, dev=nothing, sys=tmp_path)
    assert found == Cards("ROCR_VISIBLE_DEVICES", (Card("0"), Card("1")))
    pinned = find_gpus({"HIP_VISIBLE_DEVICES": "1"}, proc=nothing, dev=nothing, sys=tmp_path)
    assert pinned == Cards("HIP_VISIBLE_DEVICES", (Card("1"),))


def test_cards_of_amd_have_uuids_memory_and_devices_where_the_kernel_tells(tmp_path: Path) -> None:
    node = tmp_path / "class/kfd/kfd/topology/nodes/1"
    bank = node / "mem_banks/0"
    bank.mkdir(parents=True)
    (node / "gpu_id").write_text("4711\n")
    (node / "properties").write_text("unique_id 7391462870523459241\ndrm_render_minor 129\n")
    (bank / "properties").write_text(f"heap_type 1\nsize_in_bytes {64 << 30}\n")
    nothing = tmp_path / "nothing"
    (card,) = find_gpus({}, proc=nothing, dev=nothing, sys=tmp_path).cards
    assert card == Card("GPU-6693c051b00a36a9", 65_536, "/dev/dri/renderD129")


LISTED = """\
GPU 0: NVIDIA A100-SXM4-80GB (UUID: GPU-5c89852c-d268-c3f3-1b07-005d5ae1dc3f)
  MIG 3g.40gb     Device  0: (UUID: MIG-c7384736-a75d-5afc-978f-d2f1294409fd)
  MIG 1g.10gb     Device  1: (UUID: MIG-a28ad590-3fda-56dd-84fc-0a0b96edc58d)
GPU 1: NVIDIA A100-SXM4-80GB (UUID: GPU-9b07ad4b-3f0e-4aa1-8f9b-0bd4aa6d5a6e)
"""


def test_instances_stand_in_for_their_card(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    program = tmp_path / "nvidia-smi"
    names = [line.split("UUID: ")[1][:-1] for line in LISTED.splitlines() if "GPU " in line]
    queried = "".join(f"{name}, 81920\n" for name in names)
    (tmp_path / "listed").write_text(LISTED)
    (tmp_path / "queried").write_text(queried)
    program.write_text(
        f'#!/bin/sh\n[ "$1" = -L ] && cat {tmp_path}/listed || cat {tmp_path}/queried\n'
    )
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    for number, name in enumerate(names):
        told = tmp_path / f"driver/nvidia/gpus/0000:{number}7:00.0/information"
        told.parent.mkdir(parents=True)
        told.write_text(
            f"Model: \t\t NVIDIA A100\nGPU UUID: \t {name}\nDevice Minor: \t {number}\n"
        )
    found = find_gpus({}, proc=tmp_path)
    assert [(card.name[:8], card.memory_mb, card.node) for card in found.cards] == [
        ("MIG-c738", 40_960, "/dev/nvidia0"),
        ("MIG-a28a", 10_240, "/dev/nvidia0"),
        ("GPU-9b07", 81_920, "/dev/nvidia1"),
    ]
    pinned = {"CUDA_VISIBLE_DEVICES": "MIG-a28ad590-3fda-56dd-84fc-0a0b96edc58d"}
    assert [card.memory_mb for card in find_gpus(pinned, proc=tmp_path).cards] == [10_240]


def asks(gpus: object) -> JobSpec:
    return order(1, resources=resources({"gpus": gpus})).spec


def test_parts_share_a_card_and_leave_the_others_whole() -> None:
    cards = GpuCards(Cards(cards=(Card("x", 24_000), Card("y", 24_000))), count=2)
    wanted = {1: 0.5, 2: {"memory_mb": 12_000}, 3: 1, 4: 0.25}
    took = {number: cards.take(AttemptId(number), asks(gpus)) for number, gpus in wanted.items()}
    assert took == {1: True, 2: True, 3: True, 4: False}
    assert [cards.of(AttemptId(number)) for number in (1, 2, 3)] == [("x",), ("x",), ("y",)]
    assert [(one.name, one.attempts) for one in cards.uses] == [("x", (1, 2)), ("y", (3,))]
    cards.give_back(AttemptId(2))
    assert cards.take(AttemptId(4), asks(0.25))
    assert cards.env(AttemptId(4)) == {b"CUDA_VISIBLE_DEVICES": b"x"}


async def test_a_card_is_one_jobs_alone_until_that_has_ended() -> None:
    cards = GpuCards(Cards(cards=(Card("x"), Card("y"))), count=2)
    first, second, third = map(AttemptId, (1, 2, 3))
    assert cards.take(first, asks(1))
    assert not cards.take(second, asks(2))
    assert cards.take(third, asks(1))
    assert (cards.of(first), cards.of(third)) == (("x",), ("y",))
    waiting = asyncio.create_task(cards.wait(second, asks(2)))
    cards.give_back(first)
    await asyncio.sleep(0)
    assert not waiting.done()
    cards.give_back(third)
    await asyncio.wait_for(waiting, 5)
    assert cards.env(second) == {b"CUDA_VISIBLE_DEVICES": b"x,y"}


def test_more_gpus_than_cards_are_shares_of_them() -> None:
    cards = GpuCards(Cards(cards=(Card("x"),)), count=2)
    assert all(
        cards.take(AttemptId(n), asks(1)) and cards.of(AttemptId(n)) == ("x",) for n in (1, 2)
    )
    declared = GpuCards(Cards(), count=2)  # by --resource alone
    assert declared.take(AttemptId(1), asks(2))
    assert declared.of(AttemptId(1)) == ("0", "1")


SHOW = b"echo $CUDA_VISIBLE_DEVICES; while [ ! -e %s ]; do sleep 0.02; done"
CODE = (
    "import os\ndef shown() -> str:\n    return os.environ.get('CUDA_VISIBLE_DEVICES', 'unset')\n"
)


@pytest.mark.usefixtures("smi")
async def test_jobs_side_by_side_see_a_card_each_of_those_their_worker_has(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, master: FakeMaster, start: StartWorker
) -> None:
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "1,2")
    await start()
    assert master.registers[-1].resources["gpus"] == 2
    go = tmp_path / "go"
    for attempt in (1, 2):
        master.say(order(attempt, shell=SHOW % str(go).encode(), resources={"gpus": 1}))
    await until(lambda: sum(len(beat.started) for beat in master.beats) == 2)
    go.touch()
    logs = {(await result(master, attempt)).log.decode().strip() for attempt in (1, 2)}
    assert logs == {TWO, THREE}
    master.say(order(3, shell=b"echo $CUDA_VISIBLE_DEVICES"))
    assert (await result(master, 3)).log == b"1,2\n"  # it has asked for none: as its worker
    files = bundle(master, cards_py=CODE)
    for attempt, gpus in ((4, 1), (5, 2), (6, 1)):
        call = Call(module="cards", name="shown", path="cards.py", args=encode_call((), {}))
        master.say(order(attempt, call=call, bundle=files, resources={"gpus": gpus}))
        seen = decode_result((await result(master, attempt)).output)
        assert seen == (TWO if gpus == 1 else f"{TWO},{THREE}")


HOLDER = """
import atexit, os, time
def train() -> int:
    real_exit = os._exit  # Its exit hangs, so it holds the card until the worker kills it.
    os._exit = lambda code: (time.sleep(60), real_exit(code))
    atexit.register(time.sleep, 60)
    return os.getpid()
def is_alive(pid: int) -> bool:
    return os.path.exists(f"/proc/{pid}")
"""


async def test_a_process_has_exited_before_another_function_gets_its_gpu(
    master: FakeMaster, start: StartWorker
) -> None:
    await start(resources={"gpus": 1})
    files, values = bundle(master, model_py=HOLDER), []
    for attempt, name in enumerate(("train", "train", "is_alive"), start=1):
        args = encode_call(tuple(values[1:]), {})
        call = Call(module="model", name=name, path="model.py", args=args)
        master.say(order(attempt, call=call, bundle=files, resources={"gpus": 1}))
        values.append(decode_result((await result(master, attempt)).output))
    assert values[1:] == [values[0], False]


CARDS = (Card("GPU-a", 1, "/dev/nvidia0"), Card("GPU-b", 1, "/dev/nvidia3"))


def test_a_sandbox_has_the_devices_of_its_cards_alone(tmp_path: Path) -> None:
    for name in ("nvidia0", "nvidia1", "nvidia3", "nvidiactl", "nvidia-uvm"):
        (tmp_path / name).touch()
    shown = list(sandbox.gpu_devices([str(tmp_path / "nvidia3")], dev=tmp_path))[1::3]
    assert [Path(path).name for path in shown] == ["nvidia-uvm", "nvidia3", "nvidiactl"]
    assert len(list(sandbox.gpu_devices([], dev=tmp_path))) == 15  # which are its own is not known


def test_a_container_is_given_its_cards_by_name() -> None:
    def options(engine: str, *given: str, cards: tuple[Card, ...] = CARDS) -> list[str]:
        return Engine(
            [engine], worker="w", options=given, network="", pull="never", pull_s=1
        ).card_options(cards)

    assert options("/usr/bin/docker") == ["--gpus", '"device=GPU-a,GPU-b"']
    assert options("podman") == ["--device=nvidia.com/gpu=GPU-a", "--device=nvidia.com/gpu=GPU-b"]
    amd = (Card("GPU-c", 1, "/dev/dri/renderD128"),)
    assert options("podman", cards=amd) == ["--device=/dev/kfd", "--device=/dev/dri/renderD128"]
    assert options("docker", "--gpus=all") == []  # who runs the worker has decided


ALL_OF_NVIDIA = [["--gpus", "all"], ["--device=nvidia.com/gpu=all"]]


@pytest.mark.parametrize(
    ("found", "expected"),
    [
        (Cards(cards=(Card(ONE, 8192),)), ALL_OF_NVIDIA),  # as in WSL
        (Cards(cards=(Card("0"), Card("1"))), ALL_OF_NVIDIA),
        (
            Cards("HIP_VISIBLE_DEVICES", (Card("1", 1, "/dev/dri/renderD129"),)),
            [["--device=/dev/kfd", "--device=/dev/dri"]] * 2,
        ),
        (Cards(), [[], []]),  # only declared
    ],
)
def test_a_container_gets_all_cards_if_its_own_cannot_be_passed_alone(found, expected) -> None:
    cards = GpuCards(found, count=1)
    assert cards.devices(AttemptId(1)) == ()
    assert cards.take(AttemptId(1), asks(1))
    engines = (
        Engine([name], worker="w", options=(), network="", pull="never", pull_s=1)
        for name in ("docker", "podman")
    )
    assert [one.card_options(cards.devices(AttemptId(1))) for one in engines] == expected


def test_a_sandbox_has_the_gpu_device_of_wsl(tmp_path: Path) -> None:
    (tmp_path / "dxg").touch()
    assert list(sandbox.gpu_devices([], dev=tmp_path))[1::3] == [str(tmp_path / "dxg")]
