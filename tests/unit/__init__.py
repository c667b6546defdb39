"""Tests without sockets or processes, in virtual time. Most folders mirror the package that they test."""
