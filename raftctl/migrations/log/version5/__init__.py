"""The state, commands and rules of the cluster versions 2 to 5, which the releases 1.0.0 to 1.5.0 wrote.

This is a frozen copy: never mend it. A rejected entry stays in the log, and each later entry builds on the results so
far. So a replay must repeat every result, also one that today's rules would not give.

The plain values, such as `Member`, are today's types. Before one of them changes, copy it here.
tests/compatibility/test_schema.py fails otherwise."""
