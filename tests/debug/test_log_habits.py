"""`self.log` takes the calls that users of structlog know."""

import pytest
import structlog

from zactor import Actor, ActorFailed, method
from zactor.testing import log_setting


@pytest.fixture(autouse=True)
def with_the_setting(monkeypatch):
    monkeypatch.setattr(log_setting, "is_on", True)
    yield
    structlog.reset_defaults()


class Vault(Actor):
    @method
    async def unlock(self) -> None:
        structlog.contextvars.bind_contextvars(basket=17)
        await self.log.ainfo("trying", name="a")
        await self.sleep(0.1)
        raise KeyError("hunter2")


def fail(stage):
    with pytest.raises(ActorFailed):
        stage.ask(stage.add("vault", Vault), Vault.unlock())
    return stage.logged("handler_failed")[0]


def test_a_failure_has_the_bound_fields(virtual):
    stamper = structlog.processors.TimeStamper("iso")
    structlog.configure([structlog.contextvars.merge_contextvars, stamper, structlog.processors.JSONRenderer()])
    assert fail(virtual)["basket"] == 17


@pytest.mark.parametrize("processor", [lambda *_: {}, lambda *_: 1 / 0])
def test_a_redacted_failure_keeps_its_class(virtual, processor):
    structlog.configure([processor])
    event = fail(virtual)
    assert event["error"] == "vault: KeyError: [redacted]"
    assert "hunter2" not in str(event)


def test_capture_logs_and_caplog_see_an_event(virtual, caplog):
    with structlog.testing.capture_logs() as seen:
        fail(virtual)
    assert seen == [{"event": "trying", "name": "a", "log_level": "info"}]
    assert caplog.messages.count("trying") == len(virtual.logged("trying")) == 1


def test_critical_and_percent_arguments_give_events(virtual, caplog):
    class Printer(Actor):
        def on_start(self) -> None:
            self.log.bind(tray=2).critical("%d pages", 3)
            self.log.info("%(colour)s ink", {"colour": "red"})
            self.log.info("%d pages", "many")
            self.log.info("100%")

    virtual.add("printer", Printer)
    virtual.run(0.1)

    (event,) = virtual.logged("3 pages")
    assert (caplog.records[0].levelname, event["critical"], event["tray"]) == ("ERROR", True, 2)
    assert virtual.logged("red ink")
    assert virtual.logged("100%")
