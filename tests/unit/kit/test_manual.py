"""The reader of the manual's `console` blocks."""

from tests.kit import manual

PAGE = """1. Look at the drives.

   ```console
   node1$ objstore-node drive list \\
       --data /mnt/a
   Drives: 3 of 4 online
   /mnt/b   ...   OFFLINE
   $ true
   ```
"""


def test_a_block_in_a_list_gives_hosts_commands_and_output():
    (block,) = manual.blocks(PAGE, "console")
    first, second = manual.steps(block)
    assert (first.host, second.host) == ("node1", "")
    assert first.command == "objstore-node drive list \\\n    --data /mnt/a"
    assert (len(first.output), second.output) == (2, [])


def test_output_matches_with_other_numbers_and_spacing_but_not_with_other_words_or_order():
    step = manual.steps(manual.blocks(PAGE, "console")[0])[0]
    assert not step.missing_from("Drives: 11 of 12\n  online\n/mnt/a ok\n/mnt/b 2 GiB OFFLINE\n")
    assert step.missing_from("Drives: 4 of 4 online\n/mnt/b ok\n") == ["/mnt/b   ...   OFFLINE"]
    assert step.missing_from("/mnt/b OFFLINE\nDrives: 3 of 4 online") == ["/mnt/b   ...   OFFLINE"]


def test_a_comment_in_a_script_is_no_heading():
    found = manual.sections("monitoring.md")
    assert any("#!/bin/sh" in text for text in found.values())
    assert all(text.count("```") % 2 == 0 for text in found.values())
