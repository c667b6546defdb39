"""The zone changes of the demo."""
