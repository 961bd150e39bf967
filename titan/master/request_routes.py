"""The table of the gateway: which part serves each request of a client or of another master.

The `rules` of a request say who may send it, and whether the leader serves it.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from titan.api.authorities import RotateAuthority
from titan.api.secrets import FinishRotation
from titan.errors import Conflict, ProtocolError
from titan.master.blobs.requests import BlobRequests
from titan.master.exec_relay import ExecRelay
from titan.master.gateway import Caller, Feature, Gateway, Reply, Route
from titan.master.leader.environments import ask_workers
from titan.master.logins import need_sign_ins
from titan.master.logs.packs import KeptLogs
from titan.master.logs.reader import LogReader
from titan.master.membership.audit_notes import AuditNotes
from titan.master.membership.members import recognize
from titan.master.objects.probing import probe
from titan.master.rights import who_am_i
from titan.spec.version_gates import Since
from titan.wire import messages as wire

if TYPE_CHECKING:
    from titan.master.wiring import Master

Routes = dict[type[wire.Message], Route]


def gateway_of(master: Master, notes: AuditNotes) -> Gateway:
    """The gateway to the parts of a master."""
    replica, forwarding, leadership = master.replica, master.forwarding, master.leadership
    reads, members, ledger = master.reads, master.status.members, master.ledger
    logs = LogReader(replica, leadership, KeptLogs(replica, master.blobs), master.history)
    execs = ExecRelay(replica, leadership, master.proposer, forwarding, master.writes.archive)
    blobs = BlobRequests(replica, forwarding, master.blobs, ledger, master.files, master.storage)
    security = master.security
    sign_ins = security.sign_ins if security else None
    order = partial(Route, is_signed=True)  # audited
    change_secrets = order(master.secrets.serve, commits=FinishRotation(key=""))
    share_keys = Route(master.keys.serve, takes_caller=True, only_masters="request keys")
    report_object = Route(ledger.record, only_masters="report objects")
    calls: Routes = {
        wire.Write: Route(master.writes.write, takes_caller=True),
        wire.Read: Route(reads.read, takes_caller=True),
        wire.ExplainJob: Route(reads.explain),
        wire.DescribeJob: Route(reads.describe, catches_up=True),
        wire.AskFleet: Route(reads.tell_fleet),
        wire.GetStorage: Route(reads.usage, takes_caller=True),
        wire.AskEnvironments: order(
            lambda asked: ask_workers(
                replica.state, leadership.need().sessions, asked, notes=notes
            ),
            needs=Feature(Since.ENVIRONMENTS, "can list environments"),
        ),
        wire.BlobMissing: Route(blobs.missing, takes_caller=True),
        wire.BlobOffset: Route(blobs.offset, takes_caller=True),
        wire.BlobStored: Route(ledger.stored, only_masters="report their blobs"),
        wire.StartObject: Route(blobs.put_object, takes_caller=True),
        wire.FinishObject: Route(blobs.put_object, takes_caller=True),
        wire.ProbeBucket: Route(partial(probe, master.blobs.objects), catches_up=True),
        wire.ObjectStored: report_object,
        wire.ObjectDamaged: report_object,
        wire.GetCluster: Route(master.status.serve, takes_caller=True),
        wire.AddMaster: order(members.add, completes=recognize),
        wire.RemoveMaster: order(members.remove),
        wire.TransferLeadership: order(members.transfer),
        wire.TakeSnapshot: Route(members.take_snapshot),
        wire.PutSecret: change_secrets,
        wire.RotateSecrets: change_secrets,
        wire.GetRingKeys: share_keys,
        wire.KeepRingKeys: share_keys,
        wire.CheckKeyring: Route(master.secrets.check, takes_caller=True, catches_up=True),
        wire.GetInstaller: Route(master.installer.tell),
        wire.WhoAmI: Route(who_am_i, takes_caller=True),
        wire.PutSignIn: order(lambda put: need_sign_ins(sign_ins).put(put)),
        wire.ReplaceAuthority: Route(_without_authority),
    }
    if security is not None:
        from titan.master.authorities import Authorities

        def enroll(message: wire.Enroll, caller: Caller) -> Reply:
            if not caller.forwarded:  # a newcomer asks through `JoinerHandler`
                raise ProtocolError("unexpected call Enroll")
            return security.enrolled(message)

        authorities = Authorities(
            security.keyring,
            master.keys,
            address=master.config.listen,
            state=master.state,
            leadership=leadership,
            proposer=master.proposer,
        )
        rotation = Feature(RotateAuthority.since, "supports CA rotation")
        calls[wire.ReplaceAuthority] = order(authorities.replace, needs=rotation)
        calls[wire.Enroll] = Route(enroll, takes_caller=True)
    channels: Routes = {
        wire.Read: Route(reads.read_chunked, takes_caller=True),
        wire.WatchRun: Route(reads.watch_run, takes_caller=True),
        wire.WatchKeys: Route(reads.watches.keys.serve, catches_up=True),
        wire.Follow: Route(reads.watches.follows.serve, catches_up=True),
        wire.GetBlob: Route(blobs.get, takes_caller=True),
        wire.PutBlob: Route(blobs.put, takes_caller=True),
        wire.ReadLog: Route(logs.read),
        wire.GetSnapshot: Route(members.send_snapshot),
        wire.Exec: Route(execs.exec, takes_caller=True),
        wire.FetchLeftFiles: Route(execs.fetch_left_files),
    }
    return Gateway(replica, forwarding, calls=calls, channels=channels, admission=master.admission)


def _without_authority(_message: wire.ReplaceAuthority) -> Reply:
    raise Conflict(
        "TLS is not enabled, so this cluster has no certificate authority", reason="not_safe"
    )
