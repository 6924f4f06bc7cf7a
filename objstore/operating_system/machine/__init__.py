"""The platform layer: everything that differs between Linux, macOS and Windows, and between Linux machines.

No other module imports `fcntl`, `resource` or the like, tests `sys.platform`, or makes a call that one of the three systems
lacks. mypy checks that for each of them. The package needs only the standard library. A function that a system cannot provide
raises `OSError`; `objstore.config.platforms` rejects the settings that would need it.

Linux machines differ too. An old C library lacks calls that the kernel has, musl does not emulate
preallocation where the filesystem lacks it, and a container may have no /proc. `LACKING` lists what this machine lacks:

    missing            fallback
    RWF_NOWAIT         data in the page cache is read on a thread, too; a catalog lookup may wait for another's seeks
    memfd_create       memory that is shared with children is an unnamed file in /dev/shm, or else a temporary file
    posix_fallocate    a full drive is detected during the write
    fallocate          files keep the blocks of deleted content and reuse them for later writes
    O_TMPFILE, /proc   a repaired shard has a name under `tmp/` until it is complete
    O_DIRECT           bodies are written through the page cache
    large pages        ordinary pages
    SIOCOUTQ           a slow download shows progress only when its socket becomes writable
    /proc              open files are not counted, and a worker is replaced only when its exit is complete
    close_range        starting a child process waits for a hung FUSE or network filesystem
    more threads       work waits for the existing threads (`ThreadPool`)

Each drive detects the features of its own filesystem (`objstore.storage`). If `inotify` is denied, a failed drive is retried
after a delay.
"""

from __future__ import annotations

from objstore.operating_system.machine.channels import Channel, channel_from_parent, open_channel
from objstore.operating_system.machine.clocks import boot_id, boot_time_ns, boot_time_s
from objstore.operating_system.machine.disk_order import disk_position, sync_filesystem, write_out
from objstore.operating_system.machine.features import LACKING
from objstore.operating_system.machine.files import (
    DIRECT,
    NO_FOLLOW,
    NO_WAIT,
    ONLY_DIRECTORY,
    ONLY_PATH,
    READ_AT_ONCE,
    UNNAMED,
    ConcretePath,
    append_always,
    open_file,
    read_at,
    read_into,
    rename,
    set_blocking,
    set_direct,
    unlink,
    use_utf8_output,
    write_at,
    write_buffers,
    write_buffers_at,
)
from objstore.operating_system.machine.filesystems import is_copy_on_write, reports_errors_at_sync
from objstore.operating_system.machine.limits import (
    all_limits,
    highest_open_files_limit,
    open_files_limit,
    raise_open_files_limit,
    soft_limits,
    usable_cpus,
)
from objstore.operating_system.machine.locks import (
    hold_range,
    is_locked_by_others,
    lock_file,
    lock_range,
    unlock_file,
    unlock_ranges,
)
from objstore.operating_system.machine.memory import (
    MEMORY_FOLDER,
    physical_bytes,
    private_memory,
    resident_bytes,
    return_freed_memory,
    shared_memory,
    tune_allocator,
)
from objstore.operating_system.machine.mount_monitor import MountMonitor
from objstore.operating_system.machine.open_files import (
    descriptors,
    descriptors_of,
    duplicate_above,
    separate_descriptors,
)
from objstore.operating_system.machine.page_cache import PageCacheReader
from objstore.operating_system.machine.platforms import (
    UNSUPPORTED,
    is_linux,
    is_windows,
    platform_name,
    unsupported,
)
from objstore.operating_system.machine.processes import (
    KILLED,
    after_fork,
    exit_descriptor,
    fork_session,
    has_seccomp,
    is_exiting,
    is_running,
    kill_group,
    kill_process,
    own_group,
    release_ports,
    spawn_detached,
)
from objstore.operating_system.machine.selectors import fork_safe_selector, new_selector
from objstore.operating_system.machine.signals import (
    HANG_UP_SIGNALS,
    STOP_SIGNALS,
    command_of_job,
    has_terminal,
    restart_interrupted_calls,
    set_signal_mask,
    take_over_signals,
)
from objstore.operating_system.machine.sockets import (
    ATOMIC_PIPE_BYTES,
    detect_dead_peer,
    end_tls_input,
    full_segments,
    has_hung_up,
    ignore_closed_connections,
    limit_unsent_bytes,
    peek,
    peer_user_id,
    prefer_second_listener,
    receive_descriptors,
    send_descriptors,
    unacknowledged_bytes,
    unix_socket,
    wait_readable,
    wait_writable,
)
from objstore.operating_system.machine.space import (
    allocated_bytes,
    entry_order,
    entry_status,
    filesystem_status,
    forget_pages,
    give_back,
    reserve,
)
from objstore.operating_system.machine.syncs import (
    sync_content,
    sync_directory,
    sync_everything,
    sync_file,
)
from objstore.operating_system.machine.temporary import (
    claim_folder,
    remove_folder,
    remove_unclaimed,
)
from objstore.operating_system.machine.thread_io import blocks_read, completed_transfers
from objstore.operating_system.machine.threads import ThreadPool, lower_thread_priority
from objstore.operating_system.machine.users import set_mode, set_owner, user_id, user_name

__all__ = [
    "ATOMIC_PIPE_BYTES",
    "DIRECT",
    "HANG_UP_SIGNALS",
    "KILLED",
    "LACKING",
    "MEMORY_FOLDER",
    "NO_FOLLOW",
    "NO_WAIT",
    "ONLY_DIRECTORY",
    "ONLY_PATH",
    "READ_AT_ONCE",
    "STOP_SIGNALS",
    "UNNAMED",
    "UNSUPPORTED",
    "Channel",
    "ConcretePath",
    "MountMonitor",
    "PageCacheReader",
    "ThreadPool",
    "after_fork",
    "all_limits",
    "allocated_bytes",
    "append_always",
    "blocks_read",
    "boot_id",
    "boot_time_ns",
    "boot_time_s",
    "channel_from_parent",
    "claim_folder",
    "command_of_job",
    "completed_transfers",
    "descriptors",
    "descriptors_of",
    "detect_dead_peer",
    "disk_position",
    "duplicate_above",
    "end_tls_input",
    "entry_order",
    "entry_status",
    "exit_descriptor",
    "filesystem_status",
    "forget_pages",
    "fork_safe_selector",
    "fork_session",
    "full_segments",
    "give_back",
    "has_hung_up",
    "has_seccomp",
    "has_terminal",
    "highest_open_files_limit",
    "hold_range",
    "ignore_closed_connections",
    "is_copy_on_write",
    "is_exiting",
    "is_linux",
    "is_locked_by_others",
    "is_running",
    "is_windows",
    "kill_group",
    "kill_process",
    "limit_unsent_bytes",
    "lock_file",
    "lock_range",
    "lower_thread_priority",
    "new_selector",
    "open_channel",
    "open_file",
    "open_files_limit",
    "own_group",
    "peek",
    "peer_user_id",
    "physical_bytes",
    "platform_name",
    "prefer_second_listener",
    "private_memory",
    "raise_open_files_limit",
    "read_at",
    "read_into",
    "receive_descriptors",
    "release_ports",
    "remove_folder",
    "remove_unclaimed",
    "rename",
    "reports_errors_at_sync",
    "reserve",
    "resident_bytes",
    "restart_interrupted_calls",
    "return_freed_memory",
    "send_descriptors",
    "separate_descriptors",
    "set_blocking",
    "set_direct",
    "set_mode",
    "set_owner",
    "set_signal_mask",
    "shared_memory",
    "soft_limits",
    "spawn_detached",
    "sync_content",
    "sync_directory",
    "sync_everything",
    "sync_file",
    "sync_filesystem",
    "take_over_signals",
    "tune_allocator",
    "unacknowledged_bytes",
    "unix_socket",
    "unlink",
    "unlock_file",
    "unlock_ranges",
    "unsupported",
    "usable_cpus",
    "use_utf8_output",
    "user_id",
    "user_name",
    "wait_readable",
    "wait_writable",
    "write_at",
    "write_buffers",
    "write_buffers_at",
    "write_out",
]
