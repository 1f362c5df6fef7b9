"""The bodies of the API's POST requests.

Unknown fields are refused, so that a misspelled one is not ignored."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec

from raftctl.cluster.comparisons import Round, TableResult
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.rules.maintenance import SECONDS_MAX
from raftctl.cluster.rules.membership import PRIORITY_MAX
from raftctl.cluster.source_findings import Compared
from raftctl.cluster.state import Credential, Member, MemberRole, OutsideSource, Settings

_Name = Annotated[str, msgspec.Meta(min_length=1)]
_Reason = Annotated[str, msgspec.Meta(max_length=10_000)]
_Seconds = Annotated[float, msgspec.Meta(ge=0, le=SECONDS_MAX)]


class _Body(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """The base of all requests. `by`: who asks, for the history. An operator cannot choose it."""

    by: Annotated[str, msgspec.Meta(max_length=256)] = "unknown"


class SwitchoverRequest(_Body, frozen=True):
    """POST /v1/switchover. Without a `target`, the best replica takes over."""

    target: _Name | None = None


class FailoverRequest(_Body, frozen=True):
    """POST /v1/failover. Without a `target`, the best replica takes over.

    `accept_data_loss`: go on even if the members that are left may lack acknowledged writes.
    `even_if_healthy`: also replace a primary that raftctl judges to be well. Every other refusal stays."""

    target: _Name | None = None
    accept_data_loss: bool = False
    even_if_healthy: bool = False


class AddRequest(_Body, frozen=True):
    """POST /v1/members/add. The member votes unless `vote` or `member.vote` is false."""

    member: Member
    vote: bool = True


class RemoveRequest(_Body, frozen=True):
    """POST /v1/members/remove."""

    name: str


class RebuildRequest(_Body, frozen=True):
    """POST /v1/members/rebuild. `from_primary`: do not copy a replica of the member's zone.

    `cancel`: withdraw the rebuild instead.
    `accept_data_loss`: also if only this member has all rows of a table outside InnoDB."""

    name: str
    from_primary: bool = False
    cancel: bool = False
    accept_data_loss: bool = False


class RejoinRequest(_Body, frozen=True):
    """POST /v1/members/rejoin."""

    name: str


class SetRequest(_Body, frozen=True):
    """POST /v1/members/set. None keeps the current value."""

    name: str
    role: MemberRole | None = None
    zone: str | None = None
    priority: Annotated[int, msgspec.Meta(ge=-PRIORITY_MAX, le=PRIORITY_MAX)] | None = None
    vote: bool | None = None


class DrainRequest(_Body, frozen=True):
    """POST /v1/members/drain. Without `seconds`, the drain has no end."""

    name: str
    seconds: _Seconds = 0.0
    reason: _Reason = ""


class UndrainRequest(_Body, frozen=True):
    """POST /v1/members/undrain."""

    name: str


class RestartRequest(_Body, frozen=True):
    """POST /v1/members/restart. It reserves the member's absence, and the caller then restarts its mysqld."""

    name: str


class PauseRequest(_Body, frozen=True):
    """POST /v1/pause and /v1/resume. Only a pause has a `reason`, and ends after `seconds` if these are given."""

    reason: _Reason = ""
    seconds: _Seconds | None = None


class SettingsRequest(_Body, frozen=True):
    """POST /v1/settings. `replaces` must equal the current `settings_number`.

    `chosen`: the keys of `settings` that a person has set. Without it, those whose value changes."""

    replaces: Annotated[int, msgspec.Meta(ge=0, le=(1 << 63) - 1)]
    settings: Settings
    chosen: tuple[str, ...] | None = None


class VariablesRequest(_Body, frozen=True):
    """POST /v1/variables, for the mysqld of the member that is asked.

    `check` changes nothing. `try` sets the values for a moment. `renew` sets these variables as the log has them.
    `hold` begins a trial of the values, or ends it if there are none. `watch` prolongs it, unless mysqld is unwell."""

    values: dict[str, str]
    action: Literal["check", "try", "renew", "hold", "watch"] = "check"


class GrantRequest(_Body, frozen=True):
    """POST /v1/access/grant. `replaces`: the uid of an earlier credential with this name."""

    credential: Credential
    replaces: str = ""


class RevokeRequest(_Body, frozen=True):
    """POST /v1/access/revoke."""

    name: str


class TrySourceRequest(_Body, frozen=True):
    """POST /v1/sources/try. This member logs in to the source, and keeps the `password` if the log then gets it.

    Without a password, it tries the known source of that name."""

    source: OutsideSource
    password: str = ""


class SourceRecordRequest(_Body, frozen=True):
    """POST /v1/sources/record. This member tells what it knows about the source, with the password."""

    channel: str


class ComparedRequest(_Body, frozen=True):
    """POST /v1/sources/compared. This member has the cluster store what the comparisons have found."""

    channel: str
    compared: Compared


class ComparisonRequest(_Body, frozen=True):
    """POST /v1/comparison. What `raftctl checksum` has found, with the fields of `RecordComparison`."""

    epoch: Annotated[int, msgspec.Meta(ge=0, le=(1 << 63) - 1)]
    server_uuids: dict[str, str]
    tables: tuple[TableResult, ...] = ()
    round: Round | None = None


class SetSourceRequest(_Body, frozen=True):
    """POST /v1/sources/set. `replaces`: the uid of the source with this name. `copied`: the GTIDs of a loaded copy."""

    source: OutsideSource
    replaces: str = ""
    copied: GTIDSet = GTIDSet()


class RemoveSourceRequest(_Body, frozen=True):
    """POST /v1/sources/remove. With `epoch`, only in that epoch."""

    name: str
    epoch: Annotated[int, msgspec.Meta(ge=0, le=(1 << 63) - 1)] | None = None


class RaiseRequest(_Body, frozen=True):
    """POST /v1/raise-version. Afterwards, no member can run the release before this one."""


class RecoveredRequest(_Body, frozen=True):
    """POST /v1/access/recovered."""


MemberChange = AddRequest | RemoveRequest | RebuildRequest | RejoinRequest | SetRequest | DrainRequest | UndrainRequest
PlannedRequest = SwitchoverRequest | FailoverRequest | RestartRequest | RaiseRequest | MemberChange
"""The requests that the leader plans, and that `?dry_run=1` only shows."""
