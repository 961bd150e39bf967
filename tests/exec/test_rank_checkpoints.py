"""What the ranks of a multi-node job find in their checkpoint folders."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from tests.exec.running import log_text, result
from tests.exec.support import order
from titan.compat.jobs.rank_resume import resume
from titan.compat.jobs.rank_saves import LATE, Save
from titan.exec.files.inputs import Placed
from titan.files.fileset import look_at
from titan.files.given_files import RECORD, checkpoint_entries, note, own_checkpoint
from titan.pipeline_file.loader import load_pipeline
from titan.spec.manifest import FileEntry, Manifest


def saved(**contents):
    entries = (FileEntry(path, text * 64, 1, 0o644) for path, text in contents.items())
    return [Placed(one, one.path, one.digest, None) for one in entries]


def rank(number, *, version=8, **fields):
    return replace(order(1, **fields), is_rank=True, rank=number, version=version)


def counted(*texts):
    return {"state": [Save((1, count), text * 64) for count, text in enumerate(texts, 1)]}


def test_each_rank_gets_its_own_files_back_and_the_rest_from_the_lowest_rank():
    checkpoints = {0: saved(model="a", state="a", same="c"), 1: saved(state="b", same="c")}
    saves = {0: counted("a"), 1: counted("b")}
    first, second = (resume(rank(number, nodes=2), checkpoints, saves) for number in (0, 1))
    assert first.files == saved(model="a", same="c", state="a")
    assert second.files == saved(model="a", same="c", state="b")
    assert (first.given, second.given, first.remark) == (set(), {"model"}, "")


@pytest.mark.parametrize("edition", [1, 2])
@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        ("abcd", "a", "aa"),  # one shared state
        ("a", "ab", "aa"),
        ("abc", "de", "be"),  # the states of two ranks
        ("ab", "a", "aa"),  # which were equal at first
        ("abc", "d", ""),  # too far apart
    ],
)
def test_ranks_resume_from_the_last_save_that_all_completed(edition, first, second, expected):
    checkpoints, saves = {}, {}
    for number, texts in enumerate((first, second)):
        earlier = {f"{RECORD}-{text}": text for text in texts[-2:-1]}
        checkpoints[number], saves[number] = saved(state=texts[-1], **earlier), counted(*texts)
    found = [resume(rank(one, nodes=2, edition=edition), checkpoints, saves) for one in (0, 1)]
    assert [one for each in found for one in each.files] == [
        saved(state=one)[0] for one in expected
    ]
    assert ("started over" in found[0].remark) == (not expected)


def test_ranks_that_differ_without_numbers_start_over():
    unnumbered = {0: {}, 1: {}}
    assert not resume(rank(1), {0: saved(state="a"), 1: saved(state="b")}, unnumbered).files
    assert resume(rank(1), {0: saved(state="a"), 1: saved(state="a")}, unnumbered).files


def test_what_a_released_worker_has_saved_resumes_from_rank_0_as_it_did_there():
    checkpoints = {0: saved(state="a", own0="c"), 1: saved(state="b", own1="d")}
    assert resume(rank(1, nodes=2), checkpoints, {}).files == saved(own0="c", own1="d", state="a")


@pytest.mark.parametrize(("late", "expected"), [("b", saved(state="b")), ("c", [])])
def test_a_rank_that_resumed_before_its_first_save_needs_a_shared_state(late, expected):
    own = counted("a", late)
    saves = {0: counted("a", "b"), 1: {**own, f"{LATE}state": own["state"][1:]}}
    found = resume(rank(1, nodes=2), {0: saved(state="b"), 1: saved(state=late)}, saves)
    assert found.files == expected


def resumed(*ranks):
    """What the last rank finds. Each rank has paths with the contents of their saves, a letter each."""
    checkpoints, saves = {}, {}
    for number, files in enumerate(ranks):
        earlier = {f"{RECORD}-{one[-2]}": one[-2] for one in files.values() if one[1:]}
        checkpoints[number] = saved(**{path: one[-1] for path, one in files.items()}, **earlier)
        saves[number] = {path: counted(*one)["state"] for path, one in files.items()}
    found = resume(rank(len(ranks) - 1, nodes=len(ranks)), checkpoints, saves)
    return {one.target: one.entry.digest[0] for one in found.files}


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        ({"s0": "abc"}, {"s1": "de"}, {"s0": "b", "s1": "e"}),
        ({"s0": "abc"}, {"s1": "d"}, {}),
        ({"1of2": "a"}, {"2of2": "de"}, {"1of2": "a", "2of2": "d"}),
        ({"s0": "ab", "model": "xy"}, {"s1": "d"}, {"s0": "a", "s1": "d", "model": "x"}),
        ({"g0": "ab", "g1": "ab"}, {"g2": "d", "g3": "de"}, {"g0": "a", "g1": "a", "g2": "d", "g3": "d"}),
        ({"left": "abc"}, {"right": "de"}, {"left": "b", "right": "e"}),
        ({"9/r0": "a", "10/r0": "b"}, {"9/r1": "d"}, {"9/r0": "a", "9/r1": "d"}),
        ({"10/r0": "b"}, {"9/r1": "d"}, {}),
        ({"step1": "a", "step2": "b"}, {"step1": "d"}, {"step1": "d"}),
        ({"step1": "a", "step2": "b"}, {"step1": "a"}, {"step1": "a", "step2": "b"}),
        ({"model": "abc"}, {}, {"model": "c"}),
        ({"model": "abc"}, {"host": "d"}, {"model": "c", "host": "d"}),
        ({"model": "abc", "0.log": "x"}, {"1.log": "def"}, {"model": "c", "0.log": "x", "1.log": "f"}),
    ],
)  # fmt: skip
def test_files_with_different_names_are_of_the_same_save(first, second, expected):
    assert resumed(first, second) == expected


@pytest.mark.parametrize("nodes", ["2", "'${{ 1 + 1 }}'"])
def test_a_multi_node_job_of_edition_2_names_its_edition(tmp_path, nodes):
    (tmp_path / "p.yaml").write_text(f"edition: 2\njobs: [{{id: a, command: x, nodes: {nodes}}}]")
    assert load_pipeline(tmp_path / "p.yaml").spec.jobs[0].edition == 2


async def test_version_7_tells_when_a_checkpoint_is_dropped_and_when_it_is_missed(start, master):
    worker = await start()
    master.say(rank(1, version=7, shell=b"touch $TITAN_CHECKPOINT_DIR/mine; exit 1"))
    await result(master, 1)
    assert "wrote a checkpoint, but only rank 0's files are kept" in log_text(worker, 1)
    master.say(replace(rank(1, version=7, shell=b"true"), attempt=2, checkpoint=Manifest()))
    assert "checkpoint of rank 0 alone" in (await result(master, 2)).detail


def test_a_link_is_a_ranks_own_only_when_it_has_pointed_it_elsewhere(tmp_path):
    folder, given = tmp_path / "checkpoint", tmp_path / "given"
    for name in ("1", "2"):
        (folder / name).mkdir(parents=True)
    (folder / "latest").symlink_to("1")
    note(given, checkpoint_entries(look_at(folder)))
    (folder / "1/mine").touch()
    assert own_checkpoint(given, look_at(folder)).keys() == {"1", "1/mine"}
    (folder / "latest").unlink()
    (folder / "latest").symlink_to("2")
    assert own_checkpoint(given, look_at(folder)).keys() == {"1", "1/mine", "latest"}
