"""The catalog of a cluster that writes, backs up and is restored, without MySQL and restic."""

from __future__ import annotations

import itertools

from msgspec.structs import replace

from raftctl.backup.saving.archiver import joined
from raftctl.backup.storage.catalog import Catalog
from raftctl.backup.storage.stored import BackupHistory, Base, Copy, Segment, Unrepeatable
from raftctl.reports.backups import Lineage
from tests.support.builders.member_facts import UUIDS, gtids

OURS = Lineage(cluster_id="one", founded=1)
DAY = 86400.0


class Life:
    """A cluster that uses its GTIDs again after a restore, as a MySQL group does. `rows`: one for each transaction."""

    def __init__(self):
        self.catalog, self.now, self.ids = Catalog(), 0.0, itertools.count()
        self.rows, self.content, self.states, self.open = [], {}, [], None
        self.history = self.put(BackupHistory.new(OURS, 1, gtids(0), began=0.0))

    @property
    def name(self):
        return self.history.history

    def put(self, stored):
        stored = replace(stored, snapshot=f"{next(self.ids):08}")
        self.catalog.add(stored)
        self.content[stored.snapshot] = list(self.rows)
        return stored

    def write(self, count=1, *, overlap=0, grows=False, seconds=3600.0, hazard=None):
        """`hazard`: that of its last transaction, which comes a second before the end."""
        first = max(len(self.rows) - overlap, self.history.gtids.count())
        self.rows += [next(self.ids) for _ in range(count)]
        self.now += seconds
        new = Segment(history=self.name, name=str(next(self.ids)), before=gtids(first) - self.history.gtids, epoch=1)
        one = self.open if grows and self.open else new
        held = gtids(len(self.rows)) - self.catalog.start_of(one)
        if hazard:
            last = gtids(len(self.rows)) - gtids(len(self.rows) - 1)
            one = replace(one, unrepeatable=joined(one.unrepeatable, [Unrepeatable(hazard, last, last, self.now - 1)]))
        self.open = self.put(replace(one, serial=one.serial + 1, gtids=held, to=self.now))
        self.states.append((self.now, self.name, list(self.rows)))
        return self.open

    def back_up(self, **fields):
        copy = self.put(Copy(at=self.now)).snapshot
        return self.put(
            Base(history=self.name, copy=copy, at=self.now, finished=self.now, gtids=gtids(len(self.rows)), **fields)
        )

    def restore(self, parent, rows):
        self.rows, self.open, self.now = list(rows), None, self.now + 1
        lineage = replace(OURS, branch=str(next(self.ids)))
        self.history = self.put(BackupHistory.new(lineage, 0, gtids(len(rows)), began=self.now, parent=parent))

    def forget(self, *unwanted):
        self.catalog = Catalog(one for one in self.catalog.stored if one not in unwanted)

    def replayed(self, history, count):
        if (route := self.catalog.route(history, gtids(count))) is None:
            return None
        rows = list(self.content[route.base.copy])
        for piece in route.pieces:
            numbered = enumerate(self.content[piece.segment.snapshot], start=1)
            rows += [row for number, row in numbered if piece.gtids.has(UUIDS["db1"], number)]
        return rows
