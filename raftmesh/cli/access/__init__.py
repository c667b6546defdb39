"""Implement the commands that grant and revoke access: `login`, `logout`, `gui`, `revoke`, `readmit`, `get tokens`."""
