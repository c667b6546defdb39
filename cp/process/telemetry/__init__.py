"""What the control plane reports about itself: metrics of its disk and certificates; export over OTLP."""
