"""Report on the control plane itself: collect metrics of its disk, expiries and problems, and export over OTLP."""
