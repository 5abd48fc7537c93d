"""Hard links and extended attributes in archives, in copies of trees, and in the judge of trials."""

from __future__ import annotations

import io
import tarfile

import msgspec
import pytest

from nodes.files.clients import fsck, tar, trees
from nodes.files.clients.client import FilesClient
from nodes.files.clients.metadata import UPGRADE_ASK_AGAIN_NS
from nodes.files.messages import NotUpgraded
from tests.nodes.files.conftest import System
from tests.nodes.files.mount.mounts import with_mounts
from tests.nodes.files.standins import Cluster
from tests.nodes.files.test_archive import LARGE, saved, tar_of
from tests.nodes.files.test_judged_ids import LINK, PUT, verdict_on
from tests.nodes.files.test_trial_users import Scripted
from zactor.judges.workload import BAD_ANSWER
from zactor.message import Ref


def archive_of(*members: tuple[str, bytes, str]) -> io.BytesIO:
    """Return an archive of members without content, each of a name, a type and a target."""
    sink = io.BytesIO()
    with tarfile.open(fileobj=sink, mode="w") as made:
        for name, kind, target in members:
            info = tarfile.TarInfo(name)
            info.type = kind
            info.linkname = target
            info.pax_headers = {"SCHILY.xattr.user.a": "1", "user.b": "2"}
            made.addfile(info)
    return io.BytesIO(sink.getvalue())


# --- archives
@pytest.mark.parametrize("content", [b"the saved content", LARGE], ids=["small", "large"])
@with_mounts
async def test_the_further_name_of_a_damaged_file_does_not_get_what_the_first_name_had_before(m, content) -> None:
    await m.files.put(content, "/t/a", parents=True)
    await m.files.hard_link("/t/a", "/t/b")
    archive = (await saved(m.files, "/t")).replace(content[:17], bytes(17))
    for name in "ab":
        await m.files.put(name.encode(), f"/to/{name}", parents=True)

    report = await tar.restore(m.files, io.BytesIO(archive), "/to")

    assert await m.stored("/to") == {"a": b"a", "b": b"b"}
    assert report.problems == [
        "a: is damaged in the archive, and is left out",
        "b: was skipped, since it is a hard link to a, which could not be restored",
    ]


@with_mounts
async def test_a_hard_link_is_to_the_last_member_of_that_name_also_if_an_earlier_one_was_left_out(m) -> None:
    await m.files.mkdir("/to/a", parents=True)
    members = [("a", tarfile.REGTYPE, ""), ("a", tarfile.SYMTYPE, "x"), ("b", tarfile.LNKTYPE, "a")]

    report = await tar.restore(m.files, archive_of(*members), "/to")

    found = await m.files.stat("/to/b", follow=False)
    assert (report.problems, found.target, found.links) == (["a: /to/a is a folder"], "x", 1)


@with_mounts
async def test_a_hard_link_takes_the_place_of_a_symbolic_link_and_is_none(m) -> None:
    members = [("a", tarfile.REGTYPE, ""), ("b", tarfile.SYMTYPE, "x"), ("b", tarfile.LNKTYPE, "a")]

    report = await tar.restore(m.files, archive_of(*members, ("b/c", tarfile.REGTYPE, "")), "/to", hard_links=True)

    assert ((await m.files.stat("/to/b")).links, report.problems) == (2, ["b/c: /to/b/ is not a folder"])


@with_mounts
async def test_a_hard_link_in_the_place_of_an_old_symbolic_link_does_not_give_way_to_a_folder(m) -> None:
    await m.files.symlink("/b", "x")
    members = [("a", tarfile.REGTYPE, ""), ("b", tarfile.LNKTYPE, "a"), ("b", tarfile.DIRTYPE, "")]

    report = await tar.restore(m.files, archive_of(*members), "/", hard_links=True)

    assert ((await m.files.stat("/b")).links, len(report.problems)) == (2, 1)


@with_mounts
async def test_only_the_records_of_extended_attributes_become_such_also_for_the_root(m) -> None:
    await m.files.put(b"one", "/t/implied/a", parents=True, attributes={"type": b"x"})

    await tar.restore(m.files, io.BytesIO(await saved(m.files, "/t")), "/to")
    await tar.restore(m.files, archive_of((".", tarfile.DIRTYPE, "")), "/")

    found = [(await m.files.stat(path)).xattrs for path in ("/to/implied", "/to/implied/a", "/")]
    assert found == [(), (), ((b"user.a", b"1"),)]


# --- trees
@with_mounts
async def test_a_check_counts_a_file_once_whose_names_are_in_different_reports(m, monkeypatch) -> None:
    monkeypatch.setattr(fsck, "BATCH_COUNT", 2)
    for name in "ac":
        await m.files.put(b"one", f"/{name}")
    for name in "bde":
        await m.files.hard_link("/a", f"/{name}")
    await m.files.hard_link("/c", "/f")

    assert [(each.files, each.chunks) async for each in fsck.check(m.files, "/")] == [(1, 1), (1, 1), (0, 0), (0, 0)]


# --- earlier stages of the format
@with_mounts
async def test_trees_without_links_and_extended_attributes_need_no_upgrade(m) -> None:
    older = FilesClient(Cluster(), Ref("metadata"))
    (m.folder / "local/inner").mkdir(parents=True)

    restored = await tar.restore(older, io.BytesIO(tar_of(("d", None), ("d/a", b"one"))), "/t")
    copied = await trees.copy_tree(older, "/t", "/copy")
    put = await trees.put_tree(older, m.folder / "local", "/put")

    assert (restored.problems, restored.warnings, copied.problems, put.problems) == ([], [], [], [])
    assert [each.files async for each in fsck.check(older, "/")] == [2]


@with_mounts
async def test_a_client_remembers_a_missing_upgrade_for_a_while_and_a_present_one_for_ever(m) -> None:
    cluster = Cluster()
    older = FilesClient(cluster, Ref("metadata"))
    questions = []
    for wait_ns in (0, UPGRADE_ASK_AGAIN_NS - 1, 1):
        cluster.time_ns += wait_ns
        cluster.asked.clear()
        with pytest.raises(NotUpgraded, match="not enabled hard links"):
            await older.hard_link("/a", "/b")
        questions.append(len(cluster.asked))
    await m.files.create("/a")
    for path in ("/b", "/c"):
        m.cluster.asked.clear()
        await m.files.hard_link("/a", path)
        questions.append(len(m.cluster.asked))

    assert (questions[0] == questions[2] > 0, questions[1], questions[3:]) == (True, 0, [2, 1])


# --- trials
@pytest.mark.parametrize(
    ("field", "values", "words"),
    [
        ("links", (1, 1, 1), "has these names, counts"),
        ("id", (5, 5, 5), "has the ids"),
        ("id", (5, 6, 7), "has the ids"),
    ],
)
def test_a_user_reports_a_snapshot_with_wrong_counts_or_ids(monkeypatch, field, values, words) -> None:
    async def list_wrongly(files, path):
        async for stat in honest(files, path):
            yield msgspec.structs.replace(stat, **{field: values["abc".index(stat.name)]})

    honest = FilesClient.list
    monkeypatch.setattr(FilesClient, "list", list_wrongly)
    system = System(servers=2)
    system.virtual.add("trial")
    system.virtual.processes["trial"].kernel.life.add("trial", Scripted, {}, {"metadata": system.metadata})
    system.virtual.start()
    system.run(4.0)

    assert [words in each["because"] for each in system.events(BAD_ANSWER)] == [True]


@pytest.mark.parametrize(
    ("calls", "count"),
    [
        ([("link", "a", "a", 7), ("put", "a", "1", 7)], 1),
        ([LINK, ("rename", "a", "a", True)], 2),
        ([LINK, ("link", "b", "c", 7)], 3),
        ([LINK, ("link", "b", "c", 7), ("delete", "b", True)], 2),
        ([LINK, ("link", "b", "c", 7), ("put", "d", "2", 8), ("link", "d", "b", 8)], 2),
    ],
)
def test_the_judge_allows_only_the_right_count_of_names(calls, count) -> None:
    verdicts = {shown: verdict_on([PUT, *calls, ("get", "a", ("1", 7, shown))]) for shown in (1, 2, 3)}

    assert [shown for shown, verdict in verdicts.items() if verdict == "ok"] == [count]
