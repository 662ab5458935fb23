"""Tests of the pure decision."""
