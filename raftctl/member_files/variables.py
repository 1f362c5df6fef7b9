"""What a member has done for the shared MySQL variables. Its controller writes LEDGER, its pre-start check STARTS."""

from __future__ import annotations

import enum
from typing import Final

import msgspec

from raftctl.member_files.state_file import StateFile


class Stage(enum.Enum):
    """How far a variable is on this member. It begins again with a new value, or a start without it."""

    TO_SET = enum.auto()
    AWAITS_RESTART = enum.auto()
    ON_TRIAL = enum.auto()  # in force, but neither in the log nor persisted
    IN_FORCE = enum.auto()


class Managed(msgspec.Struct, frozen=True, kw_only=True):
    """One variable. It is on disk before mysqld gets the value."""

    value: str | None  # the log's; None while the variable is given back
    needs_restart: bool
    original: dict[str, int | float | str | None]  # the running values before raftctl managed it
    original_persisted: str | None
    started: str | None = None  # the last `value` with which mysqld has started
    started_persisted: str | None = None  # what mysqld-auto.cnf had for it then
    made: str | None = None  # what MySQL has made of `value`; None until that is in force
    is_fatal: bool = False  # mysqld did not start with `value`
    is_on_trial: bool = False  # `value` is in force, but neither in the log nor persisted

    @property
    def stage(self) -> Stage:
        if self.made is None:
            return Stage.AWAITS_RESTART if self.needs_restart else Stage.TO_SET
        return Stage.ON_TRIAL if self.is_on_trial else Stage.IN_FORCE

    @property
    def is_given_back(self) -> bool:
        return self.value is None and self.made is not None

    @property
    def is_proven(self) -> bool:
        return self.value == self.started and self.made is not None


class Ledger(msgspec.Struct, frozen=True):
    variables: dict[str, Managed] = {}


class Starts(msgspec.Struct, frozen=True):
    """The attempts to start mysqld since it last answered its controller.

    `withheld`: the variables that went back to `started_persisted`, each with the attempt that first lacked it."""

    count: int = 0
    withheld: dict[str, int] = {}

    def blames(self, name: str) -> bool:
        """Whether an attempt with its value failed, and the very next one succeeded."""
        return self.withheld.get(name) == self.count > 1


LEDGER: Final = StateFile("variables.json", Ledger, mode=0o600)
STARTS: Final = StateFile("variables-starts.json", Starts)
