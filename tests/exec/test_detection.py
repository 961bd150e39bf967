"""What a worker finds on its machine: control groups and GPUs, from files as the kernel writes them."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.exec.running import result
from tests.exec.support import order
from titan.exec.host import gpus, resources
from titan.wire import cgroup_limits


def write(path: Path, text: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


@pytest.fixture
def own(tmp_path: Path) -> Path:
    return write(tmp_path / "self", "0::/system.slice/titan.service\n")


def test_the_tightest_limit_on_the_way_up_counts(tmp_path: Path, own: Path) -> None:
    root = tmp_path / "cgroup"
    write(root / "system.slice/titan.service/cpu.max", "max 100000\n")
    write(root / "system.slice/cpu.max", "150000 100000\n")
    write(root / "system.slice/titan.service/memory.max", "1073741824\n")
    write(root / "system.slice/memory.max", "max\n")
    assert cgroup_limits.cpu_limit_milli(root=root, own=own) == 1500
    assert cgroup_limits.memory_limit_bytes(root=root, own=own) == 1 << 30


def test_version_1_has_a_tree_for_each_controller(tmp_path: Path) -> None:
    own = write(tmp_path / "self", "4:memory:/box\n3:cpu,cpuacct:/box\n0::/\n")
    root = tmp_path / "cgroup"
    write(root / "cpu,cpuacct/box/cpu.cfs_quota_us", "50000\n")
    write(root / "cpu,cpuacct/box/cpu.cfs_period_us", "100000\n")
    write(root / "memory/box/memory.limit_in_bytes", "536870912\n")
    write(root / "memory/memory.limit_in_bytes", "9223372036854771712\n")
    assert cgroup_limits.cpu_limit_milli(root=root, own=own) == 500
    assert cgroup_limits.memory_limit_bytes(root=root, own=own) == 512 << 20


def test_inside_a_container_the_root_is_what_counts(tmp_path: Path) -> None:
    own = write(tmp_path / "self", "0::/../../elsewhere\n")
    root = tmp_path / "cgroup"
    write(root / "cpu.max", "200000 100000\n")
    assert cgroup_limits.cpu_limit_milli(root=root, own=own) == 2000


@pytest.mark.parametrize("text", ["max 100000", "-1", "", "nonsense words", "100000 0"])
def test_no_limit_and_nonsense_limit_nothing(tmp_path: Path, own: Path, text: str) -> None:
    write(tmp_path / "cgroup/cpu.max", text)
    assert cgroup_limits.cpu_limit_milli(root=tmp_path / "cgroup", own=own) is None
    assert cgroup_limits.memory_limit_bytes(root=tmp_path / "cgroup", own=tmp_path / "none") is None


def smi(folder: Path, monkeypatch: pytest.MonkeyPatch, script: str) -> None:
    file = write(folder / "bin/nvidia-smi", f"#!/bin/sh\n{script}\n")
    file.chmod(0o755)
    monkeypatch.setenv("PATH", f"{file.parent}:/usr/bin:/bin")


def test_gpus_by_nvidia_smi(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    smi(tmp_path, monkeypatch, "echo 16384; echo 8192")
    assert gpus.find_gpus({}).resources == {"gpus": 2, "gpu_memory_mb": 24_576}


MIG = "echo 'GPU 0: A (UUID: GPU-a1)'; printf '  MIG 1g.5gb Device 0: (UUID: MIG-%s)\\n' 1 2 3"


@pytest.mark.parametrize(
    ("queried", "listed", "names"),
    [
        ("echo 'GPU-a1, [N/A]'", "true", ["GPU-a1"]),
        ("echo 'GPU-a1, [Insufficient Permissions]'", MIG, ["MIG-1", "MIG-2", "MIG-3"]),
        ("exit 1", MIG, ["MIG-1", "MIG-2", "MIG-3"]),
        ("exit 1", "exit 1", ["GPU-a1"]),
    ],
)
def test_gpus_of_unknown_memory_keep_uuid_and_device(tmp_path, monkeypatch, queried, listed, names):
    smi(tmp_path, monkeypatch, f'if [ "$1" = -L ]; then {listed}; else {queried}; fi')
    write(tmp_path / "driver/nvidia/gpus/0/information", "GPU UUID: GPU-a1\nDevice Minor: 2\n")
    found = gpus.find_gpus({}, proc=tmp_path, dev=tmp_path).cards
    assert [(one.name, one.node) for one in found] == [(name, "/dev/nvidia2") for name in names]


def test_gpus_by_the_driver_and_by_devices(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    smi(tmp_path, monkeypatch, "echo 'driver mismatch' >&2; exit 9")
    for name in ("nvidia0", "nvidia1", "nvidia-uvm", "nvidiactl"):
        write(tmp_path / "dev" / name, "")
    nothing = tmp_path / "nothing"
    assert gpus.find_gpus({}, proc=nothing, dev=tmp_path / "dev").resources == {"gpus": 2}
    for bus in ("0000:01:00.0", "0000:02:00.0", "0000:03:00.0"):
        write(tmp_path / "proc/driver/nvidia/gpus" / bus / "information", "")
    assert gpus.find_gpus({}, proc=tmp_path / "proc", dev=nothing).resources == {"gpus": 3}
    assert gpus.find_gpus({}, proc=nothing, dev=nothing).resources == {}


def test_a_driver_that_hangs_does_not_hold_up_the_worker(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    smi(tmp_path, monkeypatch, "exec sleep 60")
    monkeypatch.setattr(gpus, "SMI_TIMEOUT_S", 0.05)
    assert gpus.find_gpus({}, proc=tmp_path, dev=tmp_path).resources == {}


def test_what_is_declared_wins(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    smi(tmp_path, monkeypatch, "echo 16384")
    found = resources.detect_resources({"cpu_milli": 250, "disk": 7})
    assert (found["cpu_milli"], found["disk"], found["gpus"]) == (250, 7, 1)
    assert resources.detect_resources({"gpus": 0})["gpus"] == 0
    assert found["memory_mb"] > 0
    assert resources.default_slots() >= 1


@pytest.mark.parametrize(
    ("config", "has_user"),
    [({}, False), (None, False), ({"User": "0:5"}, False), ({"User": "app"}, True)],
)
async def test_an_image_is_read_from_json_that_omits_empty_fields(
    master, start, tmp_path, config, has_user
):
    described = json.dumps([{"Id": "sha256:0", "Config": config, "Comment": "x" * 50_000}])
    engine = tmp_path / "engine"
    engine.write_text(
        "#!/bin/sh\n"
        f"""case "$*" in *'{{{{'*) exit 1;; image*) echo '[warning]'; echo '{described}';; esac"""
    )
    engine.chmod(0o755)
    worker = await start(container_engine=str(engine))
    master.say(given := order(1, shell=b"true", isolation="container", image="alpine"))
    assert (await result(master, 1)).cause == ""
    assert worker.worker._parts.isolation.has_image_user(given.spec) == has_user
