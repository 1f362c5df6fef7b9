"""A bundle's Python runs this at its start. It finds raftctl, and isolates the Pythons that raftctl starts."""

import sys

sys.path.append(f"{sys.prefix.rpartition('/')[0]}/lib")
sys.executable = f"{sys.prefix}/bin/python3"
