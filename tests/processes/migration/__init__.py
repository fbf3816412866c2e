"""Moving keys and slots between running nodes."""
