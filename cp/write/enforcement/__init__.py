"""Write hooks that keep security policies in effect."""
