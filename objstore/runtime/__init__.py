"""The asyncio runtime of every objstore process: supervised tasks, thread pools, timeouts, trace hooks and lazy imports."""
