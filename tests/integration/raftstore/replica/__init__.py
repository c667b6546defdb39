"""Running replicas: administration, cluster versions and garbage collection."""
