"""Only privileges on a whole database make its dump complete."""

import pytest

from raftctl.mysql.sources.grants import privileges


@pytest.mark.parametrize(
    ("grants", "has_wildcards", "is_allowed"),
    [
        (["GRANT SELECT, SHOW VIEW ON *.*"], True, True),
        (["GRANT ALL PRIVILEGES ON `my\\_shop`.*"], True, True),
        (["GRANT SELECT ON `my%`.*"], True, True),
        (["GRANT SELECT ON `my%`.*"], False, False),
        (["GRANT SELECT ON `my%`.*", "GRANT INSERT ON `my_shop`.*"], True, False),
        (["GRANT SELECT ON `my_shop`.`t`", "GRANT SELECT ON `my`.*"], True, False),
        (["GRANT SELECT ON *.*", "REVOKE SELECT ON `my_shop`.*"], False, False),
        (["GRANT SELECT ON *.*", "REVOKE SELECT ON `mysql`.*"], False, True),
    ],
)
def test_select(grants, has_wildcards, is_allowed):
    lines = [f"{grant} TO `mover`@`%`" for grant in grants]
    assert ("SELECT" in privileges(lines, "my_shop", has_wildcards=has_wildcards)) is is_allowed
