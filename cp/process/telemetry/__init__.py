"""Report on the control plane itself: collect metrics of its disk and proxy certificates, and export over OTLP."""
