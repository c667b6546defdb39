"""Guards, which undo a change that makes calls worse."""
