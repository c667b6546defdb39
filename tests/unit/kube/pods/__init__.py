"""The translation of pods and Services into mesh resources."""
