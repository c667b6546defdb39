"""The resource model: names, indexes, views, records and insights."""
