"""Commands that give and take away access: `login`, `logout`, `revoke`."""
