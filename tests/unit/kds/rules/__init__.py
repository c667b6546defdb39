"""The rules for which resources cross a zone link, and how they are rewritten."""
