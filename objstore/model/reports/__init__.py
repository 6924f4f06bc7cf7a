"""The figures and results that the store reports to operators."""
