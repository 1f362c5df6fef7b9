import pytest

pytest.register_assert_rewrite("tests.machines.life", "tests.machines.stages")
