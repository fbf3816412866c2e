"""Every accepted directive has an effect, or declares why it has none."""

from __future__ import annotations

import re
from pathlib import Path

from shoal.node.server.config.config import DIRECTIVES
from shoal.node.server.config.portability import own_names
from tests.architecture.source_index import ROOT

READ = re.compile(r"(?:config|limits)\.(\w+)\b(?! = )")
"""A read of the configuration, or of the `EncodingLimits` that copy it. A directive's quoted name is none."""


def readers() -> list[Path]:
    paths = [*(ROOT / "node").rglob("*.py"), *(ROOT / "node").rglob("*.pyx"), *(ROOT / "node").rglob("*.pxi")]
    return [path for path in paths if path.parent.name != "directives"]


def unread_directives(source: str) -> set[str]:
    read = set(READ.findall(source))
    return {
        directive.name
        for directive in DIRECTIVES.values()
        if not (directive.attribute in read or directive.cluster_field or directive.caveat)
        and directive.attribute.isidentifier()  # a module reads its directives through their declarations
    }


def test_every_directive_is_read_somewhere_or_says_why_it_has_no_effect() -> None:
    assert unread_directives("\n".join(path.read_text() for path in readers())) == set()


def test_each_of_shoals_own_directives_is_found_if_it_is_only_named_or_assigned() -> None:
    source = "\n".join(path.read_text() for path in readers())
    own = [DIRECTIVES[name] for name in own_names() & set(DIRECTIVES) if DIRECTIVES[name].attribute != name]
    read = [directive for directive in own if not (directive.cluster_field or directive.caveat)]
    assert len(read) > 3
    for directive in read:
        source = re.sub(rf"\.{directive.attribute}\b", "", source)
        source += f'\nconfig.{directive.attribute} = "{directive.name}"'
    assert unread_directives(source) == {directive.name for directive in read}


def test_every_setting_that_a_directive_hands_to_the_cluster_is_read() -> None:
    paths = [*(ROOT / "cluster").rglob("*.py"), *readers()]
    read = set(re.findall(r"(?:settings|self)\.(\w+)\b(?! = )", "\n".join(map(Path.read_text, paths))))
    assert {directive.cluster_field for directive in DIRECTIVES.values() if directive.cluster_field} <= read
