"""The checks of writes for denied traffic, oversized patches and unusable CAs."""
