"""Print the result of `vip_survey.survey` from the modules on standard input, which need a recent Python."""

import json
import sys

from raftctl.hosts.programs.sent_modules import load_sent_modules


def main() -> None:
    load_sent_modules()
    from raftctl.hosts.vip_survey import survey

    address, interface, port, member, probes = sys.argv[1:]
    print(json.dumps(survey(address, interface, int(port), member, probes=bool(probes))))


if __name__ == "__main__":
    main()
