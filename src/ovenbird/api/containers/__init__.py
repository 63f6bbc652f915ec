"""The local API through which container engines and `port connect` reach a chassis (ADR 0070)."""
