"""The diagnosis of failing and slow calls."""
