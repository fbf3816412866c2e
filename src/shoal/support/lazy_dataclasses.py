"""A `dataclass` decorator that generates each method and attribute when it is first used.

The standard decorator compiles up to six methods per class, on every start, although most are never called.
With it, a node's imports take almost a third longer. The methods here behave the same: the standard library
still generates them, except for the constructor of a class with only simple fields. Use this decorator in
code that every node imports, and the standard one elsewhere.

`msgspec.Struct` is quicker to define, but importing msgspec costs about as much as that saves.
"""

from __future__ import annotations

import dataclasses
import sys
from collections.abc import Callable, Hashable
from typing import Any, Generic, TypeVar, dataclass_transform

T = TypeVar("T")

_ATTRIBUTES = {
    "slots": ("__dataclass_fields__", "__dataclass_params__", "__match_args__"),
    "init": ("__init__", "__replace__") if sys.version_info >= (3, 13) else ("__init__",),
    "repr": ("__repr__",),
    "eq": ("__eq__", "__hash__"),
    "frozen": ("__setattr__", "__delattr__", "__getstate__", "__setstate__"),
}
"""What each option adds to a class with slots."""
_models: list[type] = []
"""A class is a reference cycle. Keeping these few means that no command leaves cyclic garbage behind."""
_classes: list[type] = []
"""All classes with deferred methods."""


def generate_constructors(package: str) -> None:
    """Generate `__init__` now for the classes of a package that have been imported."""
    for cls in _classes:
        if cls.__module__.startswith(f"{package}."):
            getattr(cls, "__init__")  # noqa: B009 (the lookup generates it)


@dataclass_transform(field_specifiers=(dataclasses.field,))
def dataclass(
    *, slots: bool = False, frozen: bool = False, eq: bool = True, repr: bool = True, kw_only: bool = False
) -> Callable[[type[T]], type[T]]:
    options = {"init": True, "repr": repr, "eq": eq, "frozen": frozen, "slots": slots, "kw_only": kw_only}
    deferred = {name for option, names in _ATTRIBUTES.items() if options[option] for name in names}

    def decorate(cls: type[T]) -> type[T]:
        annotations = {name: str(kind) for name, kind in cls.__annotations__.items()}
        # Only the common case is deferred: a class with plain fields and none of these methods.
        if (
            not slots
            or type(cls) is not type
            or not deferred.isdisjoint(vars(cls))
            or any("InitVar" in kind or "KW_ONLY" in kind for kind in annotations.values())
        ):
            return dataclasses.dataclass(**options)(cls)
        fields = tuple(name for name, kind in annotations.items() if "ClassVar" not in kind)
        body = {**vars(cls), "__qualname__": cls.__qualname__}
        body["__doc__"] = cls.__doc__ or cls.__name__  # generating a docstring is slow too
        for name in ("__dict__", "__weakref__"):
            body.pop(name, None)
        namespace = {name: value for name, value in body.items() if name not in fields}
        namespace.update({name: _Deferred(body, options) for name in deferred}, __slots__=fields)
        has_simple_fields = all(_is_simple_default(body[name]) for name in fields if name in body)
        inherits_nothing = cls.__bases__ in ((object,), (Generic,))
        if has_simple_fields and inherits_nothing and not kw_only:
            namespace["__match_args__"] = fields
            namespace["__init__"] = _DeferredConstructor(body, options)
        if eq and not frozen:
            namespace["__hash__"] = None
        lazy_class = type(cls.__name__, cls.__bases__, namespace)
        _classes.append(lazy_class)
        return lazy_class

    return decorate


def _is_simple_default(value: object) -> bool:
    """Whether a field's default is an immutable value, or a factory for an ordinary parameter."""
    if not isinstance(value, dataclasses.Field):
        return isinstance(value, Hashable)
    return value.default_factory is not dataclasses.MISSING and value.init and value.kw_only is not True


class _FromFactory:
    """The default of a parameter whose field has a factory."""

    def __repr__(self) -> str:
        return "<factory>"


class _Deferred:
    """A class attribute that replaces itself with that of a standard dataclass with the same body."""

    def __init__(self, body: dict[str, object], options: dict[str, bool]) -> None:
        self._body, self._options = body, options

    def __set_name__(self, cls: type, name: str) -> None:
        self._cls, self._name = cls, name

    def __get__(self, instance: object, owner: type | None = None) -> object:
        cls, name, options = self._cls, self._name, self._options
        if name != "__dataclass_params__":
            options = options | {option: name in _ATTRIBUTES[option] for option in ("init", "repr", "eq")}
        template = type(cls.__name__, cls.__bases__, self._body)
        model: type = dataclasses.dataclass(**options)(template)
        _models.extend((template, model))
        # The model has other attributes too, and each of them would otherwise cost a model of its own.
        siblings = {each for option, names in _ATTRIBUTES.items() if options[option] for each in names}
        for each in siblings - {"__dataclass_params__"}:
            if isinstance(vars(cls).get(each), _Deferred) and each in vars(model):
                setattr(cls, each, vars(model)[each])
        attribute = vars(model)[name]
        setattr(cls, name, attribute)
        return attribute.__get__(instance, owner) if callable(attribute) else attribute


class _DeferredConstructor(_Deferred):
    """The `__init__` of a class with simple fields and no base class other than `Generic`.

    Most classes need no other method, and a standard dataclass takes several times as long to generate. For a
    frozen class, this constructor is also faster, because it writes straight to the slots.
    """

    def __get__(self, instance: object, owner: type | None = None) -> object:
        constructor = self._generate()
        setattr(self._cls, self._name, constructor)
        return constructor.__get__(instance, owner)

    def _generate(self) -> Any:
        cls = self._cls
        fields = vars(cls)["__slots__"]
        is_frozen = self._options["frozen"]
        scope: dict[str, Any] = {"__name__": cls.__module__}
        parameters = ["self"]
        statements = []
        for name in fields:
            default, value = self._body.get(name), name
            if isinstance(default, dataclasses.Field):
                scope[f"_factory_{name}"] = default.default_factory
                default = _FromFactory()
                value = f"_factory_{name}() if {name} is _default_{name} else {name}"
            scope[f"_default_{name}"] = default
            scope[f"_set_{name}"] = vars(cls)[name].__set__
            parameters.append(f"{name}=_default_{name}" if name in self._body else name)
            statements.append(f"_set_{name}(self, {value})" if is_frozen else f"self.{name} = {value}")
        if "__post_init__" in self._body:
            statements.append("self.__post_init__()")
        exec(f"def __init__({', '.join(parameters)}): {'; '.join(statements) or 'pass'}", scope)

        constructor = scope["__init__"]
        constructor.__qualname__ = f"{cls.__qualname__}.__init__"
        constructor.__annotations__ = {name: cls.__annotations__[name] for name in fields} | {"return": None}
        return constructor
