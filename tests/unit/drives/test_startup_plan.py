"""What a start makes of directories: everything is there, or it is refused with a reason that can be acted on."""

from __future__ import annotations

from functools import cache
from itertools import combinations, product

import pytest

from objstore.drives.startup_plan import Action, DirectoryProbe, RecordedLayout, decide
from objstore.model.startup import StartupError

RUN = 7
"""The last run of the stores here."""


def drive(number, **said):
    """A directory with a drive of a store of two, or as the test says."""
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
    """A directory of a store whose catalogue is replicated."""
    return drive(number, **{"has_control": True, "has_catalog": True} | said)


def blank(path, **said):
    return DirectoryProbe(**{"path": path, "real": path} | said)


def known(count, **said):
    """What the control store of so many directories says."""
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


def actions(opening):
    return {planned.path: (planned.action, planned.replaces) for planned in opening.places}


def refusal(seen, knowledge, **options):
    with pytest.raises(StartupError) as caught:
        decide(seen, knowledge, **options)
    assert caught.value.next_step
    return str(caught.value)


# --- fewer, more, others


def test_two_of_three_go_on_and_one_does_not():
    """What was acknowledged is on two of three: any two have all of it, and one may lack the end."""
    for pair in combinations(range(3), 2):
        opening = decide([replicated(number) for number in pair], known(3))
        assert opening.is_replicated
        assert len(opening.unnamed) == 1
    text = refusal([replicated(2)], known(3))
    assert "/mnt/0: not listed" in text
    assert "/mnt/1: not listed" in text


def test_the_directory_with_the_catalogue_is_needed_and_comes_first():
    """In whatever order they are named; without it the others know where it was."""
    opening = decide([drive(1), drive(0)], known(2))
    assert [planned.path for planned in opening.places] == ["/mnt/0", "/mnt/1"]
    assert decide([drive(0)], known(2)).unnamed == {"d1": "/mnt/1"}
    assert "also list /mnt/0" in refusal([drive(1, siblings=("/mnt/0", "/mnt/1"))], None)
    assert "all directories" in refusal([drive(1)], None)
    unmounted = refusal([drive(1, siblings=("/mnt/0", "/mnt/1")), blank("/mnt/0")], None)
    assert "/mnt/0: this directory belonged to the store, but is empty" in unmounted


def test_a_third_directory_makes_the_catalogue_a_replicated_one():
    """One more is one more; but not while one of before is missing, which may hold the only copy of something."""
    opening = decide([drive(0), drive(1), blank("/mnt/2")], known(2))
    assert opening.is_replicated
    assert actions(opening)["/mnt/2"] == (Action.FORMAT, "")
    assert not decide([drive(0), blank("/mnt/1")], known(1)).is_replicated
    assert "is it mounted" in refusal([drive(0), blank("/mnt/1"), blank("/mnt/2")], known(2))


def test_directories_of_two_stores_or_of_another_than_the_wanted_one():
    """They would overwrite each other's catalogue."""
    text = refusal([drive(0), drive(1, store="t")], known(2))
    assert "/mnt/0 | /mnt/1" in text
    assert "store t is expected" in refusal([drive(0)], known(1), wanted="t")
    assert "are empty" in refusal([blank("/mnt/0")], None, wanted="s")
    assert decide([drive(0)], known(1), wanted="s").store == "s"


def test_links_and_directories_within_each_other():
    """Two names of one directory are one drive; one within another would be swept, or be lost with it."""
    assert "same directory" in refusal([drive(0), drive(1, real="/mnt/0")], known(2))
    assert "is inside" in refusal([drive(0), blank("/mnt/0/shards")], known(1))
    assert "is inside" in refusal([blank("/mnt/a/b"), blank("/mnt/a")], None)
    # Stores of before could be made so, and have gone well.
    decide([drive(0), drive(1, path="/mnt/0/b", real="/mnt/0/b")], known(2))


# --- nothing where something should be


def test_an_empty_directory_in_the_place_of_a_drive_is_a_missing_mount():
    """It stays as it is, and the others go on."""
    opening = decide([replicated(0), replicated(1), blank("/mnt/2")], known(3))
    assert opening.places[2].action is Action.OFFLINE
    assert "mounted" in opening.places[2].cause


def test_a_dead_drive_is_replaced_in_its_place_or_by_a_directory_elsewhere():
    """A new filesystem at its mount point, or another directory named instead of it, gets the copies."""
    there = [replicated(0), replicated(1)]
    opening = decide([*there, blank("/mnt/2", is_prepared=True)], known(3))
    assert actions(opening)["/mnt/2"] == (Action.FORMAT, "d2")
    opening = decide([*there, blank("/new")], known(3))
    assert actions(opening)["/new"] == (Action.FORMAT, "d2")
    assert opening.unnamed == {}
    opening = decide([drive(0), blank("/new")], known(2))
    assert actions(opening)["/new"] == (Action.FORMAT, "d1")


def test_drives_that_changed_places():
    """Where one of the store was mounted before is no room for a new one while another is missing."""
    moved = replicated(0, path="/mnt/1", real="/mnt/1")
    opening = decide([blank("/mnt/0"), moved, replicated(2)], known(3))
    assert actions(opening)["/mnt/0"] == (Action.OFFLINE, "d1")
    opening = decide([drive(0, path="/data", real="/data"), blank("/mnt/0")], known(1))
    assert actions(opening)["/mnt/0"] == (Action.FORMAT, "")


def test_nothing_is_formatted_where_something_says_that_there_should_be_a_drive():
    """Neither for a new store nor for one more drive."""
    doubtful = blank("/mnt/2", missing_mount_hint="nothing is mounted there")
    assert "nothing is mounted" in refusal([doubtful], None)
    assert "nothing is mounted" in refusal([drive(0), doubtful], known(1))
    # A new filesystem is room for one more drive, and no reason to forget the store that its neighbours know of.
    new = blank("/mnt/2", is_prepared=True, missing_mount_hint="/mnt/1 belongs to a store")
    assert "belongs to a store" in refusal([new], None)
    assert actions(decide([drive(0), new], known(1)))["/mnt/2"] == (Action.FORMAT, "")


# --- first starts that were cut off


def test_a_first_start_that_was_cut_off_goes_on():
    """Nothing can have been stored yet; but a drive that says nothing of the kind belongs to a store."""
    opening = decide([drive(0, is_founding=True), blank("/mnt/1")], None)
    assert opening.is_founding
    assert opening.store == "s"
    assert actions(opening) == {"/mnt/0": (Action.OPEN, ""), "/mnt/1": (Action.FORMAT, "")}
    assert decide([drive(0)], known(1, is_complete=False)).is_founding
    refusal([drive(0, has_control=False)], None)


# --- copies


def test_two_copies_of_one_drive_are_refused_by_name():
    """Nobody can say which one is right, and a majority of copies is none."""
    text = refusal([replicated(0), replicated(1), replicated(1, path="/x", real="/x")], known(3))
    assert "/mnt/1 and /x" in text


def test_an_older_copy_is_never_believed():
    """It forgot what it confirmed: its catalogue is copied anew where the others do without it, else nothing starts."""
    older = replicated(2, run=RUN - 1)
    opening = decide([replicated(0), replicated(1), older], known(3))
    assert actions(opening)["/mnt/2"] == (Action.REINITIALIZE, "d2")
    assert "/mnt/2: an outdated copy" in refusal([replicated(0), older], known(3))


def test_a_copy_of_a_running_store_is_believed_only_as_a_whole():
    """One such drive beside the others may lack the end of the run; all of them are what is left of a crash."""
    copies = [replicated(number, is_copied=True, is_closed=False) for number in range(3)]
    assert all(planned.action is Action.OPEN for planned in decide(copies, known(3)).places)
    opening = decide([replicated(0), replicated(1), copies[2]], known(3))
    assert opening.places[2].action is Action.REINITIALIZE
    opening = decide([replicated(0), replicated(1), replicated(2, is_copied=True)], known(3))
    assert opening.places[2].action is Action.OPEN
    # Of a catalogue in one directory there is nothing else to believe.
    crashed = {"is_closed": False}
    opening = decide([drive(0, is_copied=True, **crashed), drive(1, **crashed)], known(2))
    assert opening.places[0].action is Action.OPEN


def test_an_older_catalogue_beside_a_newer_directory_is_refused():
    """All that was stored since would be gone, without a word; alone it may be started, by somebody who read that."""
    older = drive(0, run=RUN - 1)
    knowledge = known(2, run=RUN - 1, runs={"d0": RUN - 1, "d1": RUN - 1})
    assert "an outdated copy of the catalog" in refusal([older, drive(1)], knowledge)
    assert decide([older], knowledge).run == RUN
    still_open = drive(0, is_closed=False)
    assert "an outdated copy" in refusal([still_open, drive(1)], known(2))


def test_a_lost_mark_locks_nobody_out():
    """A failure of power can empty the small file that says how new a directory is; its control store says the same."""
    assert decide([drive(0, run=0)], known(1)).run == RUN + 1


def test_a_backup_that_was_copied_over_a_store_is_told_what_is_left_of_it():
    """The logs of the newer state are still there; to mount missing drives would be the wrong advice."""
    for count, make in ((1, drive), (3, replicated)):
        older = [make(number, run=RUN - 1) for number in range(count)]
        assert "end in -wal" in refusal(older, known(count))
    assert "too few of the store's directories" in refusal(older[:2], known(3))


def test_a_drive_that_was_replaced_comes_back_as_a_new_one():
    """Its shards are still good, and its catalogue is that of a stranger."""
    stranger = replicated(9)
    opening = decide([replicated(0), replicated(1), replicated(2), stranger], known(3))
    assert actions(opening)["/mnt/9"] == (Action.REINITIALIZE, "")
    opening = decide([replicated(0), replicated(1), stranger], known(3))
    assert actions(opening)["/mnt/9"] == (Action.REINITIALIZE, "d2")


# --- the catalogue itself


def test_a_catalogue_that_is_gone_damaged_or_twice_there():
    """An empty one in its place would hide all objects."""
    assert "the catalog file is missing" in refusal([drive(0, has_catalog=False)], known(1))
    without_control = drive(0, has_control=False, siblings=("/mnt/0",))
    assert "/mnt/0/control.sqlite is missing or damaged" in refusal([without_control], None)
    assert "cannot be written" in refusal([drive(0, cause="it cannot be written")], known(1))
    assert "each contain a catalog" in refusal([drive(0), drive(1, has_control=True)], known(2))
    assert "part of its catalog is missing" in refusal(
        [replicated(0), replicated(1, has_catalog=False)], known(3)
    )


# --- everything, against a twin that knows no majorities

KINDS = ("member", "foreign", "empty", "new", "copy", "older", "read-only", "file", "not named")


@cache
def found(number, kind, count):
    """The directory of a number, of one of the kinds."""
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
    """Tell whether every object is on one of the drives, wherever it was acknowledged: by looking at each possible place."""
    if count < 3:
        return 0 in drives
    places = (pair for group in combinations(range(count), 3) for pair in combinations(group, 2))
    return all(drives.intersection(planned) for planned in places)


def may_open(seen, count, missing):
    """Tell whether a start may be anything but refused, without any cleverness."""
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
def test_all_combinations_of_four_directories(count):
    """Whatever is named, everything is there or the start is refused; and nobody's drive is formatted."""
    all_known = known(count)
    for kinds in product(KINDS, repeat=4):
        seen = [found(n, kind, count) for n, kind in enumerate(kinds) if kind != "not named"]
        there = {s.drive for s in seen}
        if not any(name.startswith("d") for name in there):
            continue  # nothing of the store is there
        missing = {path for name, path in all_known.members.items() if name not in there}
        opening = decision(seen, all_known if any(s.has_control for s in seen) else None)
        assert (opening is not None) == may_open(seen, count, missing), kinds
        if opening is None:
            continue
        by_path = {s.path: s for s in seen}
        for planned in opening.places:
            s = by_path[planned.path]
            if planned.action is Action.OPEN:
                assert s.run == RUN, kinds
            elif planned.action is Action.FORMAT:
                assert not s.drive, kinds
                assert s.path not in missing, kinds


def test_a_node_of_a_cluster_does_not_start_alone():
    """Its control store is elsewhere, and what it still has of one is history."""
    for text in (
        refusal([drive(0, has_control=False, cluster="s")], None),
        refusal([drive(0)], known(1, cluster="s")),
    ):
        assert "part of a cluster" in text
        assert "--join" in text
