"""Connects the replicas of a cluster over mutual TLS, and frames the messages between them.

It also creates the cluster's certificate authority and the replicas' certificates.
"""
