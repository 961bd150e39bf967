"""`titan node --peers a,b,c` on machines that know nothing else, as their users would type it."""

import json
import os

import pytest

from tests.installed.lan import USERS, Lan

pytestmark = pytest.mark.timeout(600)

LINE = "titan node --peers a,b,c"
READY = "is logged in as an admin"
PIPELINE = """
jobs:
  - {id: first, command: 'echo 20 > "$TITAN_OUTPUT"; sleep 5'}
  - id: second
    depends_on: first
    command: 'echo $((${{ outputs.first }} + 22)) as $(id -un) at niceness $(nice)'
"""


@pytest.fixture
def lan(installation, open_folder, tmp_path):
    with Lan(open_folder / tmp_path.name[-8:], installation=installation) as made:
        yield made


def wait_for(machine, *, masters, workers, user="root"):
    """Return the status once that many masters vote and that many workers are online."""
    status = f"titan cluster status 2>&1 | grep -cE '(leader|follower) +voter' | grep -qx {masters}"
    count = f"titan workers 2>&1 | grep -c online | grep -qx {workers}"
    return json.loads(machine.until(f"{status}; {count}; titan status --json", user=user))


@pytest.mark.parametrize(("user", "job_user"), [("root", "nobody"), ("ann", "ann")])
def test_three_lines_give_a_cluster_that_survives_the_loss_of_a_machine(lan, user, job_user):
    a, b, c = lan.machines("a b c")
    printed = a.start(LINE, user=user).shows(rf"{LINE} --token \S+")
    for terminal in [machine.start(printed, user=user) for machine in (b, c)]:
        terminal.shows(READY)
    status = wait_for(b, masters=3, workers=3, user=user)
    assert (status["cluster"], status["leader"]) == ("a:9090,b:9090,c:9090", "a:9090")
    hosts = json.loads(b.run("titan workers --json", user=user))
    assert sorted(one["host"] for one in hosts) == ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
    findings = b.start("titan doctor", user=user)
    findings.wait()
    assert ("disk of the master" in findings.text, "wrong  master" in findings.text) == (
        True,
        False,
    )
    b.until("! titan tokens | grep 'a master joins'", user=user)

    b.run(f"mkdir work; cat > work/p.yaml <<'END'{PIPELINE}END", user=user)
    running = b.start("titan run work/p.yaml", user=user)
    running.shows("first RUNNING")
    a.lose_power()
    assert running.wait() == 0, running.text
    assert f"42 as {job_user} at niceness {min(os.nice(0) + 10, 19)}" in running.text

    # The same lines resume the cluster, although the token has ended.
    for machine in (b, c):
        machine.lose_power()
    for machine in (a, b, c):
        machine.boot()
        lan.plug(machine)
    by_mistake = {"root": (LINE, "ann"), "ann": (f"SUDO_USER=ann {LINE}", "root")}[user]
    a.start(by_mistake[0], user=by_mistake[1]).shows("this machine already has a node")
    for machine, line in ((c, printed), (b, printed), (a, LINE)):
        machine.start(line, user=user)
    assert [run["state"] for run in wait_for(a, masters=3, workers=3, user=user)["runs"]] == [
        "COMPLETED"
    ]


def test_a_fourth_machine_and_a_laptop_join_with_the_printed_lines(lan):
    a, d, laptop = lan.machines("a d laptop")
    first = a.start(f"SUDO_UID={USERS['ann']} titan node --peers a --no-jobs")
    d.start("exec timeout 600 " + first.shows(r"titan worker .*"))  # It stays, as sudo does.
    laptop.run(first.shows(r"titan login .*"), user="ann")
    assert laptop.run("titan run -- hostname", user="ann").split()[-1] == "d"
    listed = laptop.run("titan run -- ps -e ww", user="ann")
    assert (listed.count("--token ***"), "titan-join" in listed) == (2, False), listed
    url = json.loads(laptop.run("titan ui --json", user="ann"))["url"]
    fetch = f"curl -sf --cacert ~/.config/titan/clusters/*/roots.pem {url}"
    assert (url, "<html" in laptop.run(fetch, user="ann")) == ("https://a:9080/", True)
    first.shows(f"root@a {READY}")
    assert json.loads(a.run("titan whoami --json", user="ann"))["name"] == "ann@a"

    a.lose_power()
    laptop.run("echo 'from titan.sdk import task; task(abs).submit(1).result()' > p.py", user="ann")
    for failed in [laptop.start(line, user="ann") for line in ("titan run -- true", "python p.py")]:
        assert (failed.wait() != 0, "a:9090" in failed.text) == (True, True), failed.text
    laptop.run("titan logout; titan run -- true", user="ann")


def test_with_an_offline_token_machines_start_in_any_order_before_their_names_resolve(lan):
    machines = a, b, c = lan.machines("a b c", knows_names=False)
    line = f"{LINE} --no-jobs --token {c.run('titan tokens create master --offline').strip()}"
    (c.folder / "hosts").write_text("127.0.0.1 localhost\n")
    c.start(line).shows("waiting: none of --peers is an address of this machine")
    b.start(line).shows("waiting: no other peer answers: cannot connect to a:9090")
    first = a.start(line)
    first.shows(READY)
    a.until("titan status | grep 'master b:9090.*has not joined'")
    lan.publish_names(machines)
    c.learn("c", "10.0.0.3")
    wait_for(c, masters=3, workers=0)
    assert "titan-join-master" not in first.text

    a.run("titan cluster remove c")
    ended = c.start("titan whoami")
    assert (ended.wait(), "was removed from the cluster" in ended.text) == (77, True), ended.text
    findings = a.start("titan doctor")
    findings.wait()
    assert ("master b:9090" in findings.text, "master c:9090" in findings.text) == (True, False)


def test_a_peer_without_the_token_and_a_first_peer_without_its_disk_form_no_cluster(lan):
    a, b = lan.machines("a b")
    line = "titan master --peers fd00::1,fd00::2"
    waiting = b.start(f"timeout 600 {line}")
    waiting.shows("waiting: this node has no token")
    b.run("kill $(pgrep -x timeout); ! ls .local/share/titan-nodes/*/raft")
    token = a.start(line).shows(r"titan-join-master\S+")
    b.start(f"{line} --token {token}")
    wait_for(b, masters=2, workers=0)

    a.lose_power()
    a.boot()
    lan.plug(a)
    a.run("rm -r .local")
    a.start(line).shows("waiting: the cluster runs on fd00::2, and this node has no token")


def test_a_wrong_token_and_a_closed_port_are_named(lan):
    a, b, other = lan.machines("a b other")
    other.start("titan master --peers other").shows(READY)
    foreign = other.run("titan tokens create master").strip()
    line = a.start("titan master --peers a,b").shows(r"titan node .*")
    refused = b.start(f"titan node --peers a,b --token {foreign}")
    assert (refused.wait(), "token belongs to another cluster" in refused.text) == (77, True)
    offline = b.run("titan tokens create master --offline").strip()
    b.start(f"titan node --peers a,b --data x --token {offline}").shows("does not know this token")

    a.run("ip rule add ipproto tcp to 10.0.0.2 dport 9090 prohibit")
    b.start(f"{line} --no-jobs").shows("b:9090 cannot be reached from a:9090")
    a.run("ip rule del ipproto tcp to 10.0.0.2 dport 9090 prohibit")
    wait_for(b, masters=2, workers=0)
