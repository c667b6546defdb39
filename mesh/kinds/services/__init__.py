"""The service kinds, and related kinds such as HostnameGenerator and Workload."""
