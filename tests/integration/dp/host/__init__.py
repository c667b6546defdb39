"""The installation of a proxy on a host, beside other programs."""
