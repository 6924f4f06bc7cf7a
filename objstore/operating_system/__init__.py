"""The operating system: the platform layer (`machine`), the clock, child processes, cgroups, free space and hung directories."""
