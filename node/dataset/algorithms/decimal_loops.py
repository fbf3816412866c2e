# cython: annotation_typing=False
"""Reads many short decimal numbers exactly, for the arithmetic of AROP (`commands/array/arithmetic.py`)."""

_MAX_BYTES = 18
_ZERO, _MINUS, _POINT = b"0-."


def read_decimals(texts: list[bytes], digits: memoryview, scales: memoryview) -> list[int]:
    """Store each number as an integer and the power of ten that divides it, which carries the sign.

    So "-1.25" gives the digits 125 and the scale -100. Returns the positions of the texts that are too long
    or have another form.
    """
    others = []
    for rank, text in enumerate(texts):
        number = 0
        scale = 1
        step = 1  # 10 after the decimal point
        is_valid = False
        for at in range(len(text) if len(text) <= _MAX_BYTES else 0):
            byte = text[at]
            if _ZERO <= byte <= _ZERO + 9:
                number = number * 10 + byte - _ZERO
                scale *= step
                is_valid = True
            elif byte == _POINT and step == 1:
                step = 10
            elif byte == _MINUS and at == 0:
                scale = -1
            else:
                is_valid = False
                break
        digits[rank] = number
        scales[rank] = scale
        if not is_valid:
            others.append(rank)
    return others
