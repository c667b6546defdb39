"""The statistical rules that detect symptoms."""
