"""The names of the systems, in options and results. clusters.py says what each is."""

from typing import Final

RAFTCTL: Final = "raftctl"
OLD_KERNEL: Final = "raftctl, Linux before 6.9"
FROM_MEMORY: Final = "raftctl, memory"
TWO: Final = "raftctl, 2 members and a witness"
TWO_AVAILABLE: Final = f"{TWO}, available"
TWO_EARLIER: Final = "1.5.0, 2 members and a witness"  # the last release whose witness keeps no log
FIVE: Final = "raftctl, 5 members"
NINE: Final = "raftctl, 9 members"
HASTY: Final = "raftctl, 200 ms"
WITH_VIP: Final = "raftctl, VIP"
GROUP_WITH_VIP: Final = "raftctl, engine group, VIP"
EARLIER: Final = "1.1.0"  # the last release that switches over without a drain
EARLIER_GROUP: Final = f"{EARLIER}, engine group"
WITHOUT_FLUSHER: Final = "1.5.0"  # the last release that connects directly, and acknowledges from memory
MEDIUM: Final = "raftctl, medium"
LARGE: Final = "raftctl, large"
ENGINE_GROUP: Final = "raftctl, engine group"
GROUP: Final = "MySQL group, default"
GROUP_TUNED: Final = "MySQL group, tuned"
PLAIN: Final = "plain semi-sync"
EACH_EVENT: Final = "sync_relay_log = 1"
SCRIPT: Final = "bare SQL"
SCRIPT_OF_NINE: Final = "bare SQL, 9 members"
ZONED: Final = "raftctl, zones"
WITH_REGION: Final = "raftctl, zones and region"
PLAIN_ZONED: Final = "plain semi-sync, zones"

ALL: Final = (
    *(RAFTCTL, OLD_KERNEL, FROM_MEMORY, TWO, FIVE, NINE, HASTY, WITH_VIP, MEDIUM, LARGE, ENGINE_GROUP),
    *(GROUP, GROUP_TUNED, PLAIN, EACH_EVENT, SCRIPT, SCRIPT_OF_NINE),
    *(ZONED, WITH_REGION, PLAIN_ZONED),
    *(GROUP_WITH_VIP, EARLIER, EARLIER_GROUP, WITHOUT_FLUSHER),
    *(TWO_AVAILABLE, TWO_EARLIER),
)
WITH_DRIVERS: Final = (WITH_VIP, EARLIER, GROUP_WITH_VIP, EARLIER_GROUP)

# How the clients of the part `address` reach the primary.
DIRECT: Final = "direct"
SEARCHING: Final = "searching"
VIP: Final = "vip"
HAPROXY: Final = "haproxy"
