"""Serve the HTTP API, which has Kuma's paths and bodies, from this worker's view of the resources.

Routes are declared with routing.py, and app.py assembles them into the application.
"""
