"""Print what restarts MySQL on this host when updates are installed without a person. The argument is mysqld's unit.

What cannot be read counts as no restart: the result only leads to advice."""

import configparser
import fnmatch
import json
import re
import shutil
import subprocess
import sys
from typing import Dict, List

SERVER = re.compile(r"(mysql|percona)\S*-server")  # the distributions', Oracle's and Percona's names
NEEDRESTART_CONF = "/etc/needrestart/needrestart.conf"
DNF_CONF = "/etc/dnf/dnf.conf"
AUTOMATIC_CONF = "/etc/dnf/automatic.conf"
VERSION_LOCKS = "/etc/dnf/plugins/versionlock.list"
# needrestart's configuration is Perl. This prints its mode for the unit: "l" if it only lists it, "" if none is set.
NEEDRESTART_MODE = r"""
my ($file, $unit) = @ARGV;
our %nrconf = (blacklist_rc => [], override_rc => {});
do $file;
my @spared = (@{$nrconf{blacklist_rc}}, grep { !$nrconf{override_rc}{$_} } keys %{$nrconf{override_rc}});
my $is_spared = grep { $unit =~ /$_/ } @spared;
print $is_spared ? "l" : $nrconf{restart};
"""


def printed(*command: str) -> str:
    try:
        done = subprocess.run(command, timeout=10, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, check=False)
    except (OSError, subprocess.SubprocessError):
        return ""
    return done.stdout.decode(errors="replace")


def text_of(path: str) -> str:
    try:
        with open(path, errors="replace") as file:
            return file.read()
    except OSError:
        return ""


def upgrades_unattended(apt_settings: str) -> bool:
    is_on = re.search(r'^APT::Periodic::Unattended-Upgrade "(?!0?")', apt_settings, re.M) is not None
    return is_on and shutil.which("unattended-upgrade") is not None


def apt_packages(apt_settings: str) -> List[str]:
    """Return the server's packages that are neither held nor on the blacklist of unattended-upgrades."""
    selected = re.findall(r"^(\S+)\s+install$", printed("dpkg", "--get-selections"), re.M)
    blacklist = re.findall(r'^Unattended-Upgrade::Package-Blacklist:: "(.+)";$', apt_settings, re.M)
    try:
        return [name for name in selected if SERVER.match(name) and not any(re.match(one, name) for one in blacklist)]
    except re.error:
        return []


def needrestart_restarts(apt_settings: str, unit: str) -> bool:
    """Whether the update of a library restarts the unit. From 24.04, Ubuntu's hook does so unless a mode is set."""
    hook = re.search(r"^DPkg::Post-Invoke:: .*needrestart/apt-pinvoke.*", apt_settings, re.M | re.I)
    if hook is None:
        return False
    mode = printed("perl", "-e", NEEDRESTART_MODE, NEEDRESTART_CONF, unit)
    return mode == "a" if mode else " -m u" in hook.group()


def section(path: str, name: str) -> Dict[str, str]:
    parser = configparser.ConfigParser(interpolation=None, strict=False)
    try:
        parser.read_string(text_of(path))
    except configparser.Error:
        return {}
    return dict(parser[name]) if name in parser else {}


def dnf_installs_updates() -> bool:
    def is_active(timer: str) -> bool:
        return printed("systemctl", "is-active", timer).strip() == "active"

    if is_active("dnf-automatic-install.timer"):
        return True
    applies = section(AUTOMATIC_CONF, "commands").get("apply_updates", "").lower() in ("1", "yes", "true", "on")
    return applies and (is_active("dnf-automatic.timer") or is_active("dnf5-automatic.timer"))


def dnf_packages() -> List[str]:
    """Return all packages that were built with the server, unless dnf leaves the server alone.

    They require each other in the same version, so to exclude only the server could fail every update."""
    listed = printed("rpm", "--query", "--all", "--queryformat", "%{NAME} %{SOURCERPM}\\n")
    sources = dict(re.findall(r"^(\S+) (\S+)$", listed, re.M))
    spared = re.findall(r"^([^#!\s]\S*)-\d+:", text_of(VERSION_LOCKS), re.M)
    for options in (section(DNF_CONF, "main"), section(AUTOMATIC_CONF, "base")):
        for option in ("exclude", "excludepkgs"):
            spared += options.get(option, "").replace(",", " ").split()
    servers = [name for name in sources if SERVER.match(name) and name.endswith("-server")]
    updated = {sources[name] for name in servers if not any(fnmatch.fnmatchcase(name, one) for one in spared)}
    return sorted(name for name, source in sources.items() if source in updated)


def find(unit: str) -> Dict[str, object]:
    apt_settings = printed("apt-config", "dump")
    is_unattended = upgrades_unattended(apt_settings)
    return {
        "by_apt": apt_packages(apt_settings) if is_unattended else [],
        "by_dnf": dnf_packages() if dnf_installs_updates() else [],
        "by_needrestart": unit if is_unattended and needrestart_restarts(apt_settings, unit) else "",
    }


def main() -> None:
    print(json.dumps(find(sys.argv[1])))


if __name__ == "__main__":
    main()
