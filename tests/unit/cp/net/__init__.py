"""Client addresses, and the limits on connections, bodies and slow clients."""
