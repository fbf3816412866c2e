"""A lazy dataclass behaves like a standard one, whichever of its methods is used first."""

from __future__ import annotations

import copy
import dataclasses
import inspect
from typing import ClassVar, Generic, TypeVar

import pytest

from shoal.support import lazy_dataclasses
from tests.unit.garbage import cyclic_garbage

T = TypeVar("T")
USES = {
    "repr": lambda cls: repr(cls(x=1)),
    "equality": lambda cls: (cls(x=1) == cls(x=1), cls(x=1) != cls(x=2), cls(x=1) == (1, 2, ())),
    "hash": lambda cls: len({cls(x=1), cls(x=1), cls(x=2)}),
    "assignment": lambda cls: setattr(cls(x=1), "x", 2),
    "deletion": lambda cls: delattr(cls(x=1), "x"),
    "missing argument": lambda cls: cls(),
    "post init": lambda cls: cls(x=-1),
    "copy": lambda cls: repr(copy.deepcopy(cls(x=1))),
    "replace": lambda cls: dataclasses.astuple(dataclasses.replace(cls(x=1), y=5)),
    "introspection": lambda cls: (str(inspect.signature(cls)), cls.__match_args__, cls.__slots__, cls.unit),
    "subclass": lambda cls: repr(type("Child", (cls,), {})(x=1)),
    "frozen subclass": lambda cls: repr(
        dataclasses.make_dataclass("Child", [], bases=(cls,), frozen=True)(x=1)
    ),
}


def define(module, **options):
    """With a keyword-only field, the constructor comes from the standard library."""

    @module.dataclass(slots=True, **options)
    class Point:
        unit: ClassVar[str] = "mm"
        x: int
        y: int = 2
        tags: tuple = dataclasses.field(default_factory=tuple, kw_only=True)

        def __post_init__(self):
            if self.x < 0:
                raise ValueError("negative")

    return Point


def define_with_factory(module, **options):
    @module.dataclass(slots=True, **options)
    class Point:
        unit: ClassVar[str] = "mm"
        x: int
        y: int = 2
        tags: tuple = dataclasses.field(default_factory=tuple)

        def __post_init__(self):
            if self.x < 0:
                raise ValueError("negative")

    return Point


def define_simple(module, **options):
    @module.dataclass(slots=True, **options)
    class Point:
        unit: ClassVar[str] = "mm"
        x: int
        y: int = 2
        tags: tuple = ()

        def __post_init__(self):
            if self.x < 0:
                raise ValueError("negative")

    return Point


def define_generic(module, **options):
    @module.dataclass(slots=True, **options)
    class Point(Generic[T]):
        unit: ClassVar[str] = "mm"
        x: T
        y: int = 2

        def __post_init__(self):
            if self.x < 0:
                raise ValueError("negative")

    return Point


def outcome(use, cls):
    try:
        return use(cls)
    except (AttributeError, TypeError, ValueError) as error:
        return repr(error)


@pytest.mark.parametrize("options", [{}, {"frozen": True}, {"eq": False}, {"kw_only": True}], ids=str)
@pytest.mark.parametrize("use", USES.values(), ids=USES)
@pytest.mark.parametrize("define", [define, define_with_factory, define_simple, define_generic])
def test_the_first_and_second_use_match_the_standard_library(define, use, options):
    lazy, standard = define(lazy_dataclasses, **options), define(dataclasses, **options)
    assert outcome(use, lazy) == outcome(use, lazy) == outcome(use, standard)


@pytest.mark.parametrize("frozen", [False, True])
@pytest.mark.parametrize("use", USES.values(), ids=USES)
@pytest.mark.parametrize("define", [define, define_with_factory, define_simple])
def test_inherited_fields_match_the_standard_library(define, use, frozen):
    def define_child(module):
        @module.dataclass(slots=True, frozen=frozen)
        class Child(define(module, frozen=frozen)):
            z: int = 3

        return Child

    assert outcome(use, define_child(lazy_dataclasses)) == outcome(use, define_child(dataclasses))


def test_only_the_methods_in_use_are_generated():
    cls = define(lazy_dataclasses, frozen=True)
    cls(1)
    generated = [name for name in ("__init__", "__repr__", "__eq__") if inspect.isfunction(vars(cls)[name])]
    assert generated == ["__init__"]


def test_the_constructor_brings_the_attributes_that_cost_nothing_more():
    cls = define(lazy_dataclasses, frozen=True)
    cls(1)
    assert vars(cls)["__match_args__"] == ("x", "y")
    assert inspect.isfunction(vars(cls)["__setattr__"])


@pytest.mark.parametrize("options", [{}, {"frozen": True}, {"eq": False}, {"kw_only": True}], ids=str)
@pytest.mark.parametrize("first", ["repr", "hash", "introspection"])
def test_no_use_spoils_the_others(first, options):
    lazy, standard = define(lazy_dataclasses, **options), define(dataclasses, **options)
    for use in (USES[first], *USES.values()):
        assert outcome(use, lazy) == outcome(use, standard)


def test_a_factory_makes_each_default_without_a_standard_dataclass(monkeypatch):
    @lazy_dataclasses.dataclass(slots=True)
    class Bag:
        items: list | None = dataclasses.field(default_factory=list)

    monkeypatch.delattr(dataclasses, "dataclass")
    assert Bag().items == [] and Bag().items is not Bag().items
    assert Bag(None).items is None


def test_a_generic_class_is_constructed_without_a_standard_dataclass(monkeypatch):
    cls = define_generic(lazy_dataclasses, frozen=True)
    monkeypatch.delattr(dataclasses, "dataclass")
    assert cls(1).x == 1


def test_a_class_keeps_its_own_methods():
    decorate = lazy_dataclasses.dataclass(slots=True)
    assert repr(decorate(type("Named", (), {"__repr__": lambda self: "own"}))()) == "own"


@pytest.mark.parametrize("define", [define, define_with_factory, define_simple])
def test_the_first_use_leaves_no_cyclic_garbage(define):
    cls = define(lazy_dataclasses, frozen=True)
    assert cyclic_garbage(lambda: repr({cls(1), cls(1)})) == set()
