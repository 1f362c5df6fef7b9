"""A program for raftctl 1.5.0, not for today's: it replays logs with that release's own code.

It reads a list of logs from stdin, each a snapshot (or nothing) and entries. For each entry it writes the rejection,
the state, and what the release reads from its history."""

import sys

import msgspec
from raftctl.cluster.zones import is_in_preferred_zone

from raftctl.cluster import history_questions as ask
from raftctl.cluster.apply import apply_entry
from raftctl.cluster.codec import pack
from raftctl.cluster.state import ClusterState
from raftctl.cluster.versions import read_snapshot


def answers(state):
    names, epochs = sorted(state.members), [(state.incarnation, epoch) for epoch in range(state.epoch + 1)]
    is_away = bool(state.settings.failover_prefer_zone) and not is_in_preferred_zone(state, state.last_primary)
    return {
        "founded": ask.founded_ms(state),
        "promoted": [ask.has_promoted_since(state, then) for then in epochs],
        "replicas": [name for name in names if ask.has_stayed_a_replica(state, name)],
        "aborted": ask.was_last_switchover_aborted(state),
        "foundings": ask.founding_attempts(state),
        "handovers": ask.handover_attempts(state),
        "switch_backs": ask.switch_back_attempts(state),
        "overruled": is_away and ask.has_person_chosen_another_zone(state),
        "accepts_loss": ask.accepts_failover(state),
        "loss_epoch": max(ask.lossy_failovers(state), default=0),
        "survived": ask.survived_losses(state),
        "kept": [ask.kept_at_accepted_loss(state, then) for then in epochs],
        "accepted": [name for name in names if ask.accepts_rebuild(state, name)],
        "cancelled": [name for name in names if ask.is_rebuild_cancelled(state, name)],
        "from_primary": [name for name in names if ask.must_copy_primary(state, name)],
        "last_rebuild": ask.last_completed_rebuild(state),
        "stops": ask.announced_stops(state),
    }


def replay(snapshot, entries):
    state = read_snapshot(snapshot) if snapshot else ClusterState()
    for index, data in entries:
        state, outcome = apply_entry(state, data, index)
        short = msgspec.structs.replace(state, history=state.history[-1:])
        yield {"rejection": outcome.rejection, "state": pack(short), "answers": answers(state)}


if __name__ == "__main__":
    logs = msgspec.msgpack.decode(sys.stdin.buffer.read())
    sys.stdout.buffer.write(pack([list(replay(*log)) for log in logs]))
