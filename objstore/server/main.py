"""Released import path of `objstore.cli.main`, as in `python -m objstore.server.main`."""

from objstore.cli.main import cli, main

__all__ = ["cli", "main"]

if __name__ == "__main__":
    main()
