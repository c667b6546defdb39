"""The KDS channel and Global's server over real connections."""
