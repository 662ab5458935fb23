"""What every layer uses: errors, warnings, limits, tenant names and array types."""
