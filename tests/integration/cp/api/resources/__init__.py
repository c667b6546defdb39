"""The resource endpoints: reads, writes, dry runs, history and watches."""
