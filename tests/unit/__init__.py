"""Tests of single modules, most in virtual time and without processes. Most folders mirror their package."""
