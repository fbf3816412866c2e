"""The error that the packet reader and the reader of signed frames share."""


class FramingError(Exception):
    """The packet boundaries are lost, so the link must be closed."""
