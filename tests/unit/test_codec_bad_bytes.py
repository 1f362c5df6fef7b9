"""Invalid bytes always raise the same kind of error."""

from __future__ import annotations

import msgspec
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from raftctl.cluster.codec import from_json, pack, unpack
from raftctl.cluster.state import ClusterState
from raftctl.controller.coordination.messages import MemberMessage


@given(st.binary(max_size=200))
@example(b"\x91\xa2\x00\x80")
@example(b"\x81\xa5phase\xa2\x00\x80")
@example(b"\x91" * 4000)
@example(b"\x91\xa1a")
def test_what_is_no_message_is_a_decode_error(data: bytes) -> None:
    for kind in (MemberMessage, ClusterState, list[str]):
        try:
            message = unpack(data, kind)
        except msgspec.DecodeError:
            continue
        assert unpack(pack(message), kind) == message


def test_a_string_that_is_no_utf8_is_a_decode_error() -> None:
    with pytest.raises(msgspec.DecodeError):
        unpack(b"\x91\xa2\x00\x80", list[str])
    with pytest.raises(msgspec.DecodeError):
        from_json(b'["a\x80"]', list[str])


def test_a_gtid_set_that_is_none_is_a_decode_error() -> None:
    with pytest.raises(msgspec.DecodeError):
        from_json('{"required_gtids": "no such set"}', ClusterState)
