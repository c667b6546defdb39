"""The scenario declarations of the differential suite."""
