# Optional: `pre-commit install`. The hooks use the locked tools in .venv, the same versions as CI.
repos:
  - repo: local
    hooks:
      - id: format
        name: format
        entry: .venv/bin/ruff format
        language: system
        types_or: [python, pyi]
      - id: lint
        name: lint
        entry: .venv/bin/ruff check --fix
        language: system
        types_or: [python, pyi]
      - id: contracts
        name: import contracts
        entry: .venv/bin/lint-imports --no-cache
        language: system
        types: [python]
        pass_filenames: false
      - id: tidy
        name: project conventions
        entry: .venv/bin/python -m pytest -q tests/tidy
        language: system
        pass_filenames: false
