"""The startup plan: either all acknowledged data is present, or startup fails with an actionable error."""

from __future__ import annotations

from functools import cache
from itertools import combinations, product

import pytest

from objstore.drive_management.startup.facts import DirectoryProbe, RecordedLayout
from objstore.drive_management.startup.plan import Action, decide
from objstore.model.startup import StartupError

RUN = 7
"""The last run number of the stores in these tests."""


def drive(number, **said):
    """Return the probe of a drive in an unreplicated store, with optional overrides."""
    path = f"/mnt/{number}"
    facts = {
        "path": path,
        "real": path,
        "store": "s",
        "drive": f"d{number}",
        "run": RUN,
        "has_control": number == 0,
        "has_catalog": number == 0,
    }
    return DirectoryProbe(**facts | said)


def replicated(number, **said):
    """Return the probe of a drive in a replicated store."""
    return drive(number, **{"has_control": True, "has_catalog": True} | said)


def blank(path, **said):
    return DirectoryProbe(**{"path": path, "real": path} | said)


def known(count, **said):
    """Return the recorded layout of a store with `count` directories."""
    drives = [f"d{number}" for number in range(count)]
    is_replicated = count >= 3
    groups = combinations(drives, 3) if is_replicated else ()
    facts = {
        "is_replicated": is_replicated,
        "members": {name: f"/mnt/{number}" for number, name in enumerate(drives)},
        "control": frozenset(drives[:5] if count > 4 else drives[:3])
        if is_replicated
        else frozenset(),
        "groups": frozenset(map(frozenset, groups)),
        "run": RUN,
        "runs": dict.fromkeys(drives, RUN),
    }
    return RecordedLayout(**facts | said)


def actions(plan):
    return {planned.path: (planned.action, planned.replaces) for planned in plan.places}


def refusal(seen, knowledge, **options):
    with pytest.raises(StartupError) as caught:
        decide(seen, knowledge, **options)
    assert caught.value.next_step
    return str(caught.value)


# --- missing, added and foreign directories


def test_replicated_store_starts_with_two_of_three_drives_but_not_one():
    """Each acknowledged write is on two drives, so any two have all of them."""
    for pair in combinations(range(3), 2):
        plan = decide([replicated(number) for number in pair], known(3))
        assert plan.is_replicated
        assert len(plan.unlisted) == 1
    text = refusal([replicated(2)], known(3))
    assert "/mnt/0: not listed" in text
    assert "/mnt/1: not listed" in text


def test_directory_with_the_unreplicated_catalog_is_required_at_startup_and_comes_first_in_the_plan():
    """If it is missing, the error names it."""
    plan = decide([drive(1), drive(0)], known(2))
    assert [planned.path for planned in plan.places] == ["/mnt/0", "/mnt/1"]
    assert decide([drive(0)], known(2)).unlisted == {"d1": "/mnt/1"}
    assert "also list /mnt/0" in refusal([drive(1, siblings=("/mnt/0", "/mnt/1"))], None)
    assert "all directories" in refusal([drive(1)], None)
    unmounted = refusal([drive(1, siblings=("/mnt/0", "/mnt/1")), blank("/mnt/0")], None)
    assert "/mnt/0: this directory belonged to the store, but is empty" in unmounted


def test_third_directory_enables_catalog_replication_unless_a_drive_is_offline():
    """The offline drive may hold the only copy of some data."""
    plan = decide([drive(0), drive(1), blank("/mnt/2")], known(2))
    assert plan.is_replicated
    assert actions(plan)["/mnt/2"] == (Action.FORMAT, "")
    assert not decide([drive(0), blank("/mnt/1")], known(1)).is_replicated
    assert "is it mounted" in refusal([drive(0), blank("/mnt/1"), blank("/mnt/2")], known(2))


def test_directories_are_rejected_if_they_belong_to_different_stores_or_not_to_the_expected_store():
    """They would overwrite each other's catalog."""
    text = refusal([drive(0), drive(1, store="t")], known(2))
    assert "/mnt/0 | /mnt/1" in text
    assert "store t is expected" in refusal([drive(0)], known(1), wanted="t")
    assert "are empty" in refusal([blank("/mnt/0")], None, wanted="s")
    assert decide([drive(0)], known(1), wanted="s").store == "s"


def test_duplicate_and_nested_directories_are_rejected():
    """A nested directory would be swept by the outer one, or lost with it."""
    assert "same directory" in refusal([drive(0), drive(1, real="/mnt/0")], known(2))
    assert "is inside" in refusal([drive(0), blank("/mnt/0/shards")], known(1))
    assert "is inside" in refusal([blank("/mnt/a/b"), blank("/mnt/a")], None)
    # Earlier releases allowed nesting, so existing drives are accepted.
    decide([drive(0), drive(1, path="/mnt/0/b", real="/mnt/0/b")], known(2))


# --- empty directories


def test_empty_directory_at_the_path_of_a_known_drive_is_planned_as_offline():
    plan = decide([replicated(0), replicated(1), blank("/mnt/2")], known(3))
    assert plan.places[2].action is Action.OFFLINE
    assert "mounted" in plan.places[2].cause


def test_missing_drive_is_replaced_by_an_empty_filesystem_at_its_path_or_an_empty_directory_at_a_new_path():
    there = [replicated(0), replicated(1)]
    plan = decide([*there, blank("/mnt/2", is_prepared=True)], known(3))
    assert actions(plan)["/mnt/2"] == (Action.FORMAT, "d2")
    plan = decide([*there, blank("/new")], known(3))
    assert actions(plan)["/new"] == (Action.FORMAT, "d2")
    assert plan.unlisted == {}
    plan = decide([drive(0), blank("/new")], known(2))
    assert actions(plan)["/new"] == (Action.FORMAT, "d1")


def test_empty_directory_at_the_old_path_of_a_moved_drive_is_formatted_only_if_no_drive_is_missing():
    """It is formatted only if no drive is missing."""
    moved = replicated(0, path="/mnt/1", real="/mnt/1")
    plan = decide([blank("/mnt/0"), moved, replicated(2)], known(3))
    assert actions(plan)["/mnt/0"] == (Action.OFFLINE, "d1")
    plan = decide([drive(0, path="/data", real="/data"), blank("/mnt/0")], known(1))
    assert actions(plan)["/mnt/0"] == (Action.FORMAT, "")


def test_empty_directory_that_looks_like_a_missing_mount_fails_startup():
    """Both for a new store and for an added drive."""
    doubtful = blank("/mnt/2", missing_mount_hint="nothing is mounted there")
    assert "nothing is mounted" in refusal([doubtful], None)
    assert "nothing is mounted" in refusal([drive(0), doubtful], known(1))
    # A new filesystem may be added to the store that its siblings record, but must not start a new store.
    new = blank("/mnt/2", is_prepared=True, missing_mount_hint="/mnt/1 belongs to a store")
    assert "belongs to a store" in refusal([new], None)
    assert actions(decide([drive(0), new], known(1)))["/mnt/2"] == (Action.FORMAT, "")


# --- interrupted bootstrap


def test_interrupted_first_startup_resumes_only_if_its_marker_file_exists():
    """A drive without the marker belongs to an existing store."""
    plan = decide([drive(0, is_bootstrap=True), blank("/mnt/1")], None)
    assert plan.is_bootstrap
    assert plan.store == "s"
    assert actions(plan) == {"/mnt/0": (Action.OPEN, ""), "/mnt/1": (Action.FORMAT, "")}
    assert decide([drive(0)], known(1, is_complete=False)).is_bootstrap
    refusal([drive(0, has_control=False)], None)


# --- copies


def test_two_copies_of_one_drive_are_rejected_and_the_error_names_both_paths():
    """It is unknown which is right, and they must not form a majority."""
    text = refusal([replicated(0), replicated(1), replicated(1, path="/x", real="/x")], known(3))
    assert "/mnt/1 and /x" in text


def test_stale_copy_of_a_drive_is_reinitialized_and_never_counts_toward_a_majority():
    """It lacks writes that it acknowledged."""
    older = replicated(2, run=RUN - 1)
    plan = decide([replicated(0), replicated(1), older], known(3))
    assert actions(plan)["/mnt/2"] == (Action.REINITIALIZE, "d2")
    assert "/mnt/2: an outdated copy" in refusal([replicated(0), older], known(3))


def test_drive_copied_from_a_running_server_is_reinitialized_unless_all_drives_are_such_copies():
    """A single one may lack the last writes. If all are copies, the store is treated as crashed."""
    copies = [replicated(number, is_copied=True, is_closed=False) for number in range(3)]
    assert all(planned.action is Action.OPEN for planned in decide(copies, known(3)).places)
    plan = decide([replicated(0), replicated(1), copies[2]], known(3))
    assert plan.places[2].action is Action.REINITIALIZE
    plan = decide([replicated(0), replicated(1), replicated(2, is_copied=True)], known(3))
    assert plan.places[2].action is Action.OPEN
    # An unreplicated catalog has no other copy to prefer.
    crashed = {"is_closed": False}
    plan = decide([drive(0, is_copied=True, **crashed), drive(1, **crashed)], known(2))
    assert plan.places[0].action is Action.OPEN


def test_outdated_catalog_is_rejected_if_another_directory_was_used_by_a_later_server_run():
    """Later writes would be lost silently. The operator may still start it alone."""
    older = drive(0, run=RUN - 1)
    knowledge = known(2, run=RUN - 1, runs={"d0": RUN - 1, "d1": RUN - 1})
    assert "an outdated copy of the catalog" in refusal([older, drive(1)], knowledge)
    assert decide([older], knowledge).run == RUN
    still_open = drive(0, is_closed=False)
    assert "an outdated copy" in refusal([still_open, drive(1)], known(2))


def test_drive_that_lost_its_server_start_counter_does_not_prevent_startup():
    """A power failure can empty the mark file, and the control store has the same run number."""
    assert decide([drive(0, run=0)], known(1)).run == RUN + 1


def test_backup_copied_over_newer_data_is_reported_as_files_from_different_times():
    """The newer WAL files remain. Advising to mount missing drives would be wrong."""
    for count, make in ((1, drive), (3, replicated)):
        older = [make(number, run=RUN - 1) for number in range(count)]
        assert "end in -wal" in refusal(older, known(count))
    assert "too few of the store's directories" in refusal(older[:2], known(3))


def test_drive_that_returns_after_being_replaced_is_reinitialized_as_a_new_drive():
    """Its shards are still valid, but its catalog is not."""
    stranger = replicated(9)
    plan = decide([replicated(0), replicated(1), replicated(2), stranger], known(3))
    assert actions(plan)["/mnt/9"] == (Action.REINITIALIZE, "")
    plan = decide([replicated(0), replicated(1), stranger], known(3))
    assert actions(plan)["/mnt/9"] == (Action.REINITIALIZE, "d2")


# --- catalog files


def test_missing_damaged_or_duplicate_catalog_is_rejected():
    """An empty catalog in its place would hide all objects."""
    assert "the catalog file is missing" in refusal([drive(0, has_catalog=False)], known(1))
    without_control = drive(0, has_control=False, siblings=("/mnt/0",))
    assert "/mnt/0/control.sqlite is missing or damaged" in refusal([without_control], None)
    assert "cannot be written" in refusal([drive(0, cause="it cannot be written")], known(1))
    assert "each contain a catalog" in refusal([drive(0), drive(1, has_control=True)], known(2))
    assert "part of its catalog is missing" in refusal(
        [replicated(0), replicated(1, has_catalog=False)], known(3)
    )


# --- exhaustive comparison with a brute-force reference model

KINDS = ("member", "foreign", "empty", "new", "copy", "older", "read-only", "file", "not named")


@cache
def found(number, kind, count):
    """Return the probe of directory `number` for one of `KINDS`."""
    make = drive if count < 3 else replicated
    is_member = number < count
    path = f"/mnt/{number}"
    match kind:
        case "member" if is_member:
            return make(number)
        case "older" if is_member:
            return make(number, run=RUN - 1)
        case "read-only" if is_member:
            return make(number, cause="it cannot be written")
        case "copy":
            return make(0, path=f"/copy/{number}", real=f"/copy/{number}")
        case "foreign":
            return make(number, store="t", drive=f"t{number}", has_control=False)
        case "file" | "read-only":
            return blank(path, cause="not a directory")
        case "new":
            return blank(f"/new/{number}")
        case _:
            return blank(path)


@cache
def holds_everything(drives, count):
    """Return whether the drives hold every acknowledged write, by checking each possible write quorum."""
    if count < 3:
        return 0 in drives
    places = (pair for group in combinations(range(count), 3) for pair in combinations(group, 2))
    return all(drives.intersection(planned) for planned in places)


def may_open(seen, count, missing):
    """The reference model: return whether startup may succeed."""
    names = [s.drive for s in seen if s.drive]
    paths = [f"/mnt/{number}" for number in range(count)]
    if len(set(names)) < len(names) or len({s.store for s in seen if s.store}) > 1:
        return False
    unusable = [s.path for s in seen if s.cause and not s.drive]
    lost = missing.difference(s.path for s in seen)
    if len(set(unusable) - missing) > len(lost) or not set(unusable).issubset(paths):
        return False
    sound = frozenset(int(s.drive[1:]) for s in seen if s.drive and not s.cause and s.run == RUN)
    is_growing = count < 3 <= len(seen)
    is_away = any(s.path in paths and not s.drive for s in seen) and len(missing) > 0
    if is_growing and (is_away or any(s.cause for s in seen)):
        return False
    return holds_everything(sound, count)


def decision(seen, knowledge):
    try:
        return decide(seen, knowledge)
    except StartupError:
        return None


@pytest.mark.parametrize("count", [1, 2, 3, 4, 6])
def test_plan_matches_reference_model_for_all_combinations_of_four_directories(count):
    """Either all data is present or startup fails, and no existing drive is formatted."""
    all_known = known(count)
    for kinds in product(KINDS, repeat=4):
        seen = [found(n, kind, count) for n, kind in enumerate(kinds) if kind != "not named"]
        there = {s.drive for s in seen}
        if not any(name.startswith("d") for name in there):
            continue  # no drive of the store is listed
        missing = {path for name, path in all_known.members.items() if name not in there}
        plan = decision(seen, all_known if any(s.has_control for s in seen) else None)
        assert (plan is not None) == may_open(seen, count, missing), kinds
        if plan is None:
            continue
        by_path = {s.path: s for s in seen}
        for planned in plan.places:
            s = by_path[planned.path]
            if planned.action is Action.OPEN:
                assert s.run == RUN, kinds
            elif planned.action is Action.FORMAT:
                assert not s.drive, kinds
                assert s.path not in missing, kinds


def test_directory_of_a_cluster_node_is_rejected_by_a_standalone_server():
    """Its local control store, if it has one, is outdated."""
    for text in (
        refusal([drive(0, has_control=False, cluster="s")], None),
        refusal([drive(0)], known(1, cluster="s")),
    ):
        assert "part of a cluster" in text
        assert "--join" in text
