"""Traffic counts, their history, and the suggestions derived from them."""
