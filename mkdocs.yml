# The documentation site: `make docs`. It loads nothing from other hosts.
site_name: raftmesh
site_description: A service-mesh control plane for Envoy that needs no database
site_dir: build/site
use_directory_urls: false
hooks: [scripts/site_hooks.py]
plugins: [search]

theme:
  name: material
  font: false
  # scripts/site_hooks.py adds this file, which is the web UI's.
  logo: logo.svg
  favicon: logo.svg
  features: [navigation.tabs, navigation.indexes, navigation.footer, navigation.prune, content.code.copy, search.highlight]
  palette:
  - {media: "(prefers-color-scheme: light)", scheme: default}
  - {media: "(prefers-color-scheme: dark)", scheme: slate}

markdown_extensions:
- pymdownx.superfences
- pymdownx.highlight
- tables
- toc:
    permalink: true
    # The same anchors as on GitHub, so that links work in both places.
    slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

# scripts/site_hooks.py expands `folder/*` to the pages of that folder that are not listed elsewhere.
nav:
- Start:
  - README.md
  - start/first-call.md
  - start/cluster.md
  - start/template.md
  - start/services.md
  - start/running-application.md
  - start/kuma-zones.md
  - start/installation.md
  - start/compose-test.md
  - start/compose.md
  - start/*
- Concepts:
  - concepts/glossary.md
  - concepts/proxies.md
  - concepts/readiness.md
  - concepts/services.md
  - concepts/policies.md
  - concepts/transparency.md
  - concepts/connections.md
  - concepts/identity.md
  - concepts/*
- How-to guides:
  - Step by step:
    - howto/practice-cluster.md
    - howto/add-a-service.md
    - howto/split-traffic.md
    - howto/timeouts-and-retries.md
    - howto/rate-limits.md
    - howto/guard-a-change.md
    - howto/allow-only.md
    - howto/external-services.md
    - howto/open-a-gateway.md
    - howto/metrics-and-traces.md
    - howto/upgrade.md
    - howto/why-a-request-fails.md
    - howto/update-defaults.md
  - howto/*
- Operations:
  - operations/membership.md
  - operations/backup.md
  - operations/proxies.md
  - operations/zones.md
  - operations/*
  - Traffic:
    - traffic/*
  - Observability:
    - observability/troubleshooting.md
    - observability/diagnosis.md
    - observability/traffic.md
    - observability/tap.md
    - observability/*
- Kubernetes:
  - kubernetes/operations.md
  - kubernetes/sidecars.md
  - kubernetes/pods.md
  - kubernetes/resources.md
  - kubernetes/*
- Security:
  - security/tokens.md
  - security/roles.md
  - security/end-users.md
  - security/ca-rotation.md
  - security/*
  - SECURITY.md
- Reference:
  - reference/README.md
  - Resource kinds:
    - reference/kinds/*
  - reference/*
  - Interfaces:
    - interfaces/gui.md
    - interfaces/cli.md
    - interfaces/*
  - Kuma:
    - kuma/*
  - CHANGELOG.md
- Internals:
  - design/README.md
  - design/api.md
  - design/store.md
  - design/formats.md
  - design/xds.md
  - design/proxies.md
  - design/zones.md
  - design/*
  - design/guarantees.md
  - Development:
    - CONTRIBUTING.md
    - development/*
