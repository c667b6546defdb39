"""DNS messages and the table of mesh names."""
