"""The admission, pacing and quotas of xDS streams."""
