"""The admission webhook for mesh resources."""
