"""Commands of operators: the cluster, backups, certificates, tokens, the log on disk."""
