"""Answers to the question "May mysqld start now?" (rule R9 in ARCHITECTURE.md)."""

from __future__ import annotations

import msgspec


class Start(msgspec.Struct, frozen=True, tag="start"):
    """Start mysqld now. It starts read-only, with replication stopped."""

    why: str


class Wait(msgspec.Struct, frozen=True, tag="wait"):
    """Do not start mysqld yet. Ask again soon."""

    why: str


class Compare(msgspec.Struct, frozen=True, tag="compare"):
    """Before mysqld starts, remove from its binary log the transactions that `primary` lacks."""

    primary: str
