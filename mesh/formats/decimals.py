"""Percentages and other numbers that policies may contain as strings ("2.5") for exactness."""

from __future__ import annotations

from decimal import Decimal, InvalidOperation


def decimal(value: int | float | str) -> Decimal:
    """Return the exact number. Raises ValueError with the text."""
    try:
        return Decimal(str(value))
    except InvalidOperation:
        raise ValueError(f"{value!r} is not a number") from None


def number(value: int | str) -> float:
    """Return the number as a float. Raises ValueError with the text."""
    return float(decimal(value))
