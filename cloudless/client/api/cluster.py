"""The root object of the public API, which provides one collection for each kind of object."""

from __future__ import annotations

from typing import Self

from cloudless.client.api.backups import Backups
from cloudless.client.api.compose import Compose
from cloudless.client.api.events import Events
from cloudless.client.api.images import Images
from cloudless.client.api.nodes import Nodes
from cloudless.client.api.routes import Routes
from cloudless.client.api.runs import Runs
from cloudless.client.api.secrets import Secrets
from cloudless.client.api.session import SessionBound
from cloudless.client.api.tasks import Tasks
from cloudless.client.api.volumes import Volumes
from cloudless.client.api.workloads import Workloads


class Cluster(SessionBound):
    """A connection to a cluster, which `connect` returns. Several threads can use it at the same time.

    Use it in a `with` statement, or call `close` when you are done.
    """

    @property
    def workloads(self) -> Workloads:
        """The workloads."""
        return Workloads(self._session)

    @property
    def runs(self) -> Runs:
        """The scheduled, manual and pre-deploy runs of workloads."""
        return Runs(self._session)

    @property
    def tasks(self) -> Tasks:
        """The tasks."""
        return Tasks(self._session)

    @property
    def nodes(self) -> Nodes:
        """The nodes."""
        return Nodes(self._session)

    @property
    def volumes(self) -> Volumes:
        """The persistent volumes."""
        return Volumes(self._session)

    @property
    def backups(self) -> Backups:
        """The backups of volumes."""
        return Backups(self._session)

    @property
    def secrets(self) -> Secrets:
        """The secrets."""
        return Secrets(self._session)

    @property
    def images(self) -> Images:
        """The images that were pushed to the cluster."""
        return Images(self._session)

    @property
    def routes(self) -> Routes:
        """The HTTP routes."""
        return Routes(self._session)

    @property
    def compose(self) -> Compose:
        """The Compose projects."""
        return Compose(self._session)

    @property
    def events(self) -> Events:
        """The event log."""
        return Events(self._session)

    def close(self) -> None:
        """Close the connection and end its streams. Operations that are still running raise `UserError`."""
        self._session.close()

    def __enter__(self) -> Self:
        with self._session.operation():
            return self

    def __exit__(self, *exception: object) -> None:
        self.close()
