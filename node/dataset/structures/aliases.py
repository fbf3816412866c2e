"""Second names for attributes that are part of the plug-in interface."""

from operator import attrgetter


def attribute_alias(name: str) -> property:
    """Return a property that reads and writes the attribute `name`."""
    return property(attrgetter(name), lambda owner, value: setattr(owner, name, value))
