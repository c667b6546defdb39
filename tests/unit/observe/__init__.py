"""The extension that counts, diagnoses and guards calls."""
