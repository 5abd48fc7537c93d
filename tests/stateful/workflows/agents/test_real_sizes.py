"""The limit of the result of a tool, at the size of the manual."""

import pytest

pytestmark = pytest.mark.extra


@pytest.mark.parametrize("size_kib", [899, 901])
def test_the_result_of_a_tool_has_900_kib(talks, size_kib):
    talks.stage.allow_failures("TooLarge", "runs")
    agent = talks.agent({"fetch": {}}, "done")

    @agent.tool_plain
    def fetch() -> str:
        return "x" * (size_kib << 10)

    talks.begin(agent)

    if size_kib < 900:
        assert talks.replayed_result() == "done"
    else:
        status = talks.until_answered()
        assert status.status == "parked"
        assert "TooLarge" in status.error
        assert "fetch" in status.error
