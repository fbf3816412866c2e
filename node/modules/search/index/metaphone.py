"""The primary code of Lawrence Philips's Double Metaphone, for a node without the package doublemetaphone.

A word is read from left to right. At each position, the first rule that matches consumes its letters and adds
its sound. Characters without a rule are skipped. The codes must equal the package's, because the shards of
one index may differ in what they have installed.
"""

from __future__ import annotations

import re
from functools import cache
from typing import NamedTuple

_VOWEL = "[AEIOUY]"
_END = r"\Z"
_SPACE = r"(?: |\Z)"


class _Rule(NamedTuple):
    pattern: str
    sound: str
    unless_slavic: bool = False
    """It does not apply to a word that contains W, K or CZ."""


_RULES = (
    _Rule("^(?:[GKP](?=N)|W(?=R)|P(?=S))", ""),
    _Rule(f"^{_VOWEL}", "A"),
    _Rule("BB?", "P"),
    # C
    _Rule("(?<=[^AEIOUY]A)CH(?![IE])|(?<=[BM]A)CH(?=ER)", "K"),
    _Rule("^CA(?=ESAR)", "S"),
    _Rule("CH(?=IA)|(?<=.)CH(?=AE)|^CH(?=ARAC|ARIS|OR(?!E)|YM|EM)", "K"),
    _Rule("(?<=OR)CH(?=ES|ID)|(?<=AR)CH(?=IT)|CH(?=[TS])", "K"),
    _Rule(f"(?:^|(?<=[AOUE]))CH(?=[LRNMBHFVW]|{_SPACE})", "K"),
    _Rule("CH", "X"),
    _Rule("(?<!WI)CZ", "S"),
    _Rule("CCI(?=A)", "X"),
    _Rule("(?<=^A)CC(?:[IE]|H(?!U))|(?<=U)CCE(?=[ES])", "KS"),
    _Rule("(?<!^M)CC(?:[IE]|H(?!U))", "X"),
    _Rule("(?<!^M)CC", "K"),
    _Rule("C[IEY]", "S"),
    _Rule("C(?:[KGQ]| [CQG]|C(?![EI]))?", "K"),
    # D and F
    _Rule("DG[IEY]", "J"),
    _Rule("DG", "TK"),
    _Rule("D[TD]?", "T"),
    _Rule("FF?", "F"),
    # G
    _Rule("^GH(?=I)", "J"),
    _Rule(f"(?<!{_VOWEL})GH", "K"),
    _Rule("(?:(?<=[BHD].)|(?<=[BHD]..)|(?<=[BH]...)|(?<=I))GH", ""),
    _Rule("(?<=[CGLRT].U)GH", "F"),
    _Rule("GH", "K"),
    _Rule(f"(?<!^{_VOWEL})GN(?!EY)", "N", unless_slavic=True),
    _Rule("GN", "KN"),
    _Rule("GL(?=I)", "KL", unless_slavic=True),
    _Rule("^G(?:Y|E(?=[SPBLYIR])|I(?=[BLNE]))", "K"),
    _Rule("(?<![EI])GE(?=R)|(?<![EIRO])GY", "K"),
    _Rule("GE(?=T)", "K"),
    _Rule("G[EIY]|(?<=[AO])GG(?=I)", "J"),
    _Rule("GG?", "K"),
    # H to R
    _Rule(f"(?:^|(?<={_VOWEL}))H{_VOWEL}", "H"),
    _Rule(f"^J(?=OSE{_SPACE})", "H"),
    _Rule(f"(?<=[SKL])J(?=OSE|{_END})", "J"),
    _Rule("(?<=[SKL])JJ?|(?<=.)J(?=[LTKSNMBZ])", ""),
    _Rule("JJ?", "J"),
    _Rule("KK?|QQ?", "K"),
    _Rule("LL?", "L"),
    _Rule(f"(?<=U)MB(?={_END}|ER)|MM?", "M"),
    _Rule("NN?", "N"),
    _Rule("PH", "F"),
    _Rule("P[PB]?", "P"),
    _Rule(f"(?<=IE)(?<!M[EA]IE)R{_END}", "", unless_slavic=True),
    _Rule("RR?", "R"),
    # S
    _Rule(f"(?<=[IY])S(?=L)|(?<=[AO]I)S{_END}", ""),
    _Rule("^S(?=UGAR)", "X"),
    _Rule("SH(?=EIM|OEK|OLM|OLZ)", "S"),
    _Rule("SH", "X"),
    _Rule("SI[OA]", "S"),
    _Rule("SCH(?=OO|UY|ED|EM)", "SK"),
    _Rule("SCH", "X"),
    _Rule("SC[IEY]", "S"),
    _Rule("SC.?", "SK"),
    _Rule("S[SZ]?", "S"),
    # T to Z
    _Rule("TIO(?=N)|TIA|TCH", "X"),
    _Rule("TH(?=[OA]M)", "T"),
    _Rule("TH|TT(?=H)", "0"),
    _Rule("T[TD]?", "T"),
    _Rule("VV?", "F"),
    _Rule("WR", "R"),
    _Rule("^WI[CT]Z", "ATS"),
    _Rule(f"^W(?={_VOWEL}|H)", "A"),
    _Rule("WI[CT]Z", "TS"),
    _Rule("^X", "S"),
    _Rule(f"(?<=[AO]U)X{_END}", ""),
    _Rule("X[CX]?", "KS"),
    _Rule("ZH", "J"),
    _Rule("ZZ?", "S"),
)
_GERMANIC = (_Rule("CH|G[EIY]|GG", "K"), _Rule("TH|TT(?=H)", "T"))
_RULES_BY_PREFIX = {
    "VAN ": _GERMANIC,
    "VON ": _GERMANIC,
    "SCH": (*_GERMANIC, _Rule("W(?!R)", "")),
    "SAN ": (_Rule("J", "H"),),
    "MC": (_Rule("CH", "K"),),
    **dict.fromkeys(("DANGER", "MANGER", "RANGER"), (_Rule("GE(?=R)|GY", "J"),)),
}
"""In a word that starts so, these rules come first."""


class _Matcher(NamedTuple):
    """Several rules as one expression. `sounds` has each rule's sound at the number of its group."""

    pattern: re.Pattern[str]
    sounds: tuple[str, ...]


def primary_code(word: str) -> str:
    """Return the code of a word in ASCII."""
    word = word.upper()
    prefix = next(filter(word.startswith, _RULES_BY_PREFIX), "")
    matcher = _matcher_for(prefix, is_slavic="W" in word or "K" in word or "CZ" in word)
    return "".join(matcher.sounds[match.lastindex or 0] for match in matcher.pattern.finditer(word))


@cache
def _matcher_for(prefix: str, *, is_slavic: bool) -> _Matcher:
    """Compile the rules that apply to such a word."""
    rules = [*_RULES_BY_PREFIX.get(prefix, ())]
    rules += [rule for rule in _RULES if not (is_slavic and rule.unless_slavic)]
    pattern = re.compile("|".join(f"({rule.pattern})" for rule in rules), re.DOTALL)
    return _Matcher(pattern, ("", *(rule.sound for rule in rules)))
