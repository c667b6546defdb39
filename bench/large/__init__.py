"""What a large mesh costs each of its sidecars."""
