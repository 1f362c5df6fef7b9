"""The paths of a controller's files on its host."""

from __future__ import annotations


class HostLayout:
    """The paths below `directory`, which is the host's `raftctl_dir`.

    `state` has the controller's own data, such as the write-ahead log.
    `restart_pending`: while this file exists, the controller must be restarted. Bootstrap creates it before it changes
    files that a running controller has read. A controller that is stopped meanwhile does not hand the primary over,
    so raftctl also creates it for its own stops.
    `earlier_values`: the DBA's values of the settings that bootstrap changed."""

    def __init__(self, directory: str) -> None:
        self.directory = directory
        self.config = f"{directory}/controller.yaml"
        self.parked_config = f"{self.config}.migrating"  # its name during a migration
        self.secrets = f"{directory}/secrets.json"
        self.notify = f"{directory}/notify.json"
        self.publish = f"{directory}/publish.json"
        self.backup = f"{directory}/backup.json"
        self.tls = f"{directory}/tls"
        self.authority = f"{self.tls}/ca.crt"
        self.certificate = f"{self.tls}/node.crt"
        self.key = f"{self.tls}/node.key"
        self.state = f"{directory}/state"
        self.earlier_values = f"{directory}/earlier-values.json"
        self.restart_pending = f"{directory}/restart-pending"
