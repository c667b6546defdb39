"""Tests of single modules, most in virtual time and without processes. Most folders mirror the package that they test."""
