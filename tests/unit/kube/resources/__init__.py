"""The CRDs, and the conversion of custom resources."""
