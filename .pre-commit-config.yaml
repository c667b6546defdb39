# The hooks run the locked tools of `make setup`, so they agree with `make check`. Install them with `pre-commit install`.
repos:
  - repo: local
    hooks:
      - id: ruff-check
        name: ruff check
        entry: .venv/bin/ruff check --fix --force-exclude
        language: system
        types: [python]
      - id: ruff-format
        name: ruff format
        entry: .venv/bin/ruff format --force-exclude
        language: system
        types: [python]
      - id: deno-fmt
        name: deno fmt
        entry: .venv/bin/deno fmt --quiet
        language: system
        files: ^cp/ui/.*\.(js|css)$
      - id: import-linter
        name: import contracts
        entry: .venv/bin/lint-imports
        language: system
        types: [python]
        pass_filenames: false
