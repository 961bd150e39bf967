"""The clients' noun attributes.

Generated from `tools/client_nouns.py` by `python -m tools.generate_sync`. Do not edit.
"""

# ruff: noqa: A002, E501, RUF100
from __future__ import annotations

from typing import TYPE_CHECKING, Any

from titan.sdk.nouns import noun

if TYPE_CHECKING:
    from titan.sdk.nouns import async_verbs, sync_verbs


class AsyncNouns:
    """The nouns of a client."""

    @noun
    def runs(self: Any) -> async_verbs.AsyncRuns:
        """The operations of `titan runs`."""
        from titan.sdk.nouns import async_verbs

        return async_verbs.AsyncRuns(self)

    @noun
    def jobs(self: Any) -> async_verbs.AsyncJobs:
        """The operations of `titan jobs`."""
        from titan.sdk.nouns import async_verbs

        return async_verbs.AsyncJobs(self)

    @noun
    def gates(self: Any) -> async_verbs.AsyncGates:
        """The operations of `titan gates`."""
        from titan.sdk.nouns import async_verbs

        return async_verbs.AsyncGates(self)

    @noun
    def tasks(self: Any) -> async_verbs.AsyncTasks:
        """The operations of `titan tasks`."""
        from titan.sdk.nouns import async_verbs

        return async_verbs.AsyncTasks(self)

    @noun
    def notes(self: Any) -> async_verbs.AsyncNotes:
        """The operations of `titan notes`."""
        from titan.sdk.nouns import async_verbs

        return async_verbs.AsyncNotes(self)

    @noun
    def dlq(self: Any) -> async_verbs.AsyncDlq:
        """The operations of `titan dlq`."""
        from titan.sdk.nouns import async_verbs

        return async_verbs.AsyncDlq(self)

    @noun
    def pipelines(self: Any) -> async_verbs.AsyncPipelines:
        """The operations of `titan pipelines`."""
        from titan.sdk.nouns import async_verbs

        return async_verbs.AsyncPipelines(self)

    @noun
    def schedules(self: Any) -> async_verbs.AsyncSchedules:
        """The operations of `titan schedules`."""
        from titan.sdk.nouns import async_verbs

        return async_verbs.AsyncSchedules(self)

    @noun
    def triggers(self: Any) -> async_verbs.AsyncTriggers:
        """The operations of `titan triggers`."""
        from titan.sdk.nouns import async_verbs

        return async_verbs.AsyncTriggers(self)

    @noun
    def services(self: Any) -> async_verbs.AsyncServices:
        """The operations of `titan services`."""
        from titan.sdk.nouns import async_verbs

        return async_verbs.AsyncServices(self)

    @noun
    def agents(self: Any) -> async_verbs.AsyncAgents:
        """The operations of `titan agents`."""
        from titan.sdk.nouns import async_verbs

        return async_verbs.AsyncAgents(self)

    @noun
    def budgets(self: Any) -> async_verbs.AsyncBudgets:
        """The operations of `titan budgets`."""
        from titan.sdk.nouns import async_verbs

        return async_verbs.AsyncBudgets(self)

    @noun
    def channels(self: Any) -> async_verbs.AsyncChannels:
        """The operations of `titan channels`."""
        from titan.sdk.nouns import async_verbs

        return async_verbs.AsyncChannels(self)

    @noun
    def secrets(self: Any) -> async_verbs.AsyncSecrets:
        """The operations of `titan secrets`."""
        from titan.sdk.nouns import async_verbs

        return async_verbs.AsyncSecrets(self)

    @noun
    def artifacts(self: Any) -> async_verbs.AsyncArtifacts:
        """The operations of `titan artifacts`."""
        from titan.sdk.nouns import async_verbs

        return async_verbs.AsyncArtifacts(self)

    @noun
    def store(self: Any) -> async_verbs.AsyncStore:
        """The operations of `titan store`."""
        from titan.sdk.nouns import async_verbs

        return async_verbs.AsyncStore(self)

    @noun
    def locks(self: Any) -> async_verbs.AsyncLocks:
        """The operations of `titan locks`."""
        from titan.sdk.nouns import async_verbs

        return async_verbs.AsyncLocks(self)

    @noun
    def volumes(self: Any) -> async_verbs.AsyncVolumes:
        """The operations of `titan volumes`."""
        from titan.sdk.nouns import async_verbs

        return async_verbs.AsyncVolumes(self)

    @noun
    def workers(self: Any) -> async_verbs.AsyncWorkers:
        """The operations of `titan workers`."""
        from titan.sdk.nouns import async_verbs

        return async_verbs.AsyncWorkers(self)

    @noun
    def pools(self: Any) -> async_verbs.AsyncPools:
        """The operations of `titan pools`."""
        from titan.sdk.nouns import async_verbs

        return async_verbs.AsyncPools(self)

    @noun
    def environments(self: Any) -> async_verbs.AsyncEnvironments:
        """The operations of `titan environments`."""
        from titan.sdk.nouns import async_verbs

        return async_verbs.AsyncEnvironments(self)

    @noun
    def namespaces(self: Any) -> async_verbs.AsyncNamespaces:
        """The operations of `titan namespaces`."""
        from titan.sdk.nouns import async_verbs

        return async_verbs.AsyncNamespaces(self)

    @noun
    def users(self: Any) -> async_verbs.AsyncUsers:
        """The operations of `titan users`."""
        from titan.sdk.nouns import async_verbs

        return async_verbs.AsyncUsers(self)

    @noun
    def tokens(self: Any) -> async_verbs.AsyncTokens:
        """The operations of `titan tokens`."""
        from titan.sdk.nouns import async_verbs

        return async_verbs.AsyncTokens(self)

    @noun
    def cluster(self: Any) -> async_verbs.AsyncCluster:
        """The operations of `titan cluster`."""
        from titan.sdk.nouns import async_verbs

        return async_verbs.AsyncCluster(self)


class Nouns:
    """The nouns of a client."""

    @noun
    def runs(self: Any) -> sync_verbs.Runs:
        """The operations of `titan runs`."""
        from titan.sdk.nouns import sync_verbs

        return sync_verbs.Runs(self)

    @noun
    def jobs(self: Any) -> sync_verbs.Jobs:
        """The operations of `titan jobs`."""
        from titan.sdk.nouns import sync_verbs

        return sync_verbs.Jobs(self)

    @noun
    def gates(self: Any) -> sync_verbs.Gates:
        """The operations of `titan gates`."""
        from titan.sdk.nouns import sync_verbs

        return sync_verbs.Gates(self)

    @noun
    def tasks(self: Any) -> sync_verbs.Tasks:
        """The operations of `titan tasks`."""
        from titan.sdk.nouns import sync_verbs

        return sync_verbs.Tasks(self)

    @noun
    def notes(self: Any) -> sync_verbs.Notes:
        """The operations of `titan notes`."""
        from titan.sdk.nouns import sync_verbs

        return sync_verbs.Notes(self)

    @noun
    def dlq(self: Any) -> sync_verbs.Dlq:
        """The operations of `titan dlq`."""
        from titan.sdk.nouns import sync_verbs

        return sync_verbs.Dlq(self)

    @noun
    def pipelines(self: Any) -> sync_verbs.Pipelines:
        """The operations of `titan pipelines`."""
        from titan.sdk.nouns import sync_verbs

        return sync_verbs.Pipelines(self)

    @noun
    def schedules(self: Any) -> sync_verbs.Schedules:
        """The operations of `titan schedules`."""
        from titan.sdk.nouns import sync_verbs

        return sync_verbs.Schedules(self)

    @noun
    def triggers(self: Any) -> sync_verbs.Triggers:
        """The operations of `titan triggers`."""
        from titan.sdk.nouns import sync_verbs

        return sync_verbs.Triggers(self)

    @noun
    def services(self: Any) -> sync_verbs.Services:
        """The operations of `titan services`."""
        from titan.sdk.nouns import sync_verbs

        return sync_verbs.Services(self)

    @noun
    def agents(self: Any) -> sync_verbs.Agents:
        """The operations of `titan agents`."""
        from titan.sdk.nouns import sync_verbs

        return sync_verbs.Agents(self)

    @noun
    def budgets(self: Any) -> sync_verbs.Budgets:
        """The operations of `titan budgets`."""
        from titan.sdk.nouns import sync_verbs

        return sync_verbs.Budgets(self)

    @noun
    def channels(self: Any) -> sync_verbs.Channels:
        """The operations of `titan channels`."""
        from titan.sdk.nouns import sync_verbs

        return sync_verbs.Channels(self)

    @noun
    def secrets(self: Any) -> sync_verbs.Secrets:
        """The operations of `titan secrets`."""
        from titan.sdk.nouns import sync_verbs

        return sync_verbs.Secrets(self)

    @noun
    def artifacts(self: Any) -> sync_verbs.Artifacts:
        """The operations of `titan artifacts`."""
        from titan.sdk.nouns import sync_verbs

        return sync_verbs.Artifacts(self)

    @noun
    def store(self: Any) -> sync_verbs.Store:
        """The operations of `titan store`."""
        from titan.sdk.nouns import sync_verbs

        return sync_verbs.Store(self)

    @noun
    def locks(self: Any) -> sync_verbs.Locks:
        """The operations of `titan locks`."""
        from titan.sdk.nouns import sync_verbs

        return sync_verbs.Locks(self)

    @noun
    def volumes(self: Any) -> sync_verbs.Volumes:
        """The operations of `titan volumes`."""
        from titan.sdk.nouns import sync_verbs

        return sync_verbs.Volumes(self)

    @noun
    def workers(self: Any) -> sync_verbs.Workers:
        """The operations of `titan workers`."""
        from titan.sdk.nouns import sync_verbs

        return sync_verbs.Workers(self)

    @noun
    def pools(self: Any) -> sync_verbs.Pools:
        """The operations of `titan pools`."""
        from titan.sdk.nouns import sync_verbs

        return sync_verbs.Pools(self)

    @noun
    def environments(self: Any) -> sync_verbs.Environments:
        """The operations of `titan environments`."""
        from titan.sdk.nouns import sync_verbs

        return sync_verbs.Environments(self)

    @noun
    def namespaces(self: Any) -> sync_verbs.Namespaces:
        """The operations of `titan namespaces`."""
        from titan.sdk.nouns import sync_verbs

        return sync_verbs.Namespaces(self)

    @noun
    def users(self: Any) -> sync_verbs.Users:
        """The operations of `titan users`."""
        from titan.sdk.nouns import sync_verbs

        return sync_verbs.Users(self)

    @noun
    def tokens(self: Any) -> sync_verbs.Tokens:
        """The operations of `titan tokens`."""
        from titan.sdk.nouns import sync_verbs

        return sync_verbs.Tokens(self)

    @noun
    def cluster(self: Any) -> sync_verbs.Cluster:
        """The operations of `titan cluster`."""
        from titan.sdk.nouns import sync_verbs

        return sync_verbs.Cluster(self)
