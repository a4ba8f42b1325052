"""What the Python suites share. It talks only to processes that it has started. docs/testing.md lists the modules."""
