"""The line editor of an interactive terminal. Only this file imports prompt_toolkit, which loads slowly."""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Callable, Iterator, Sequence

from prompt_toolkit import PromptSession
from prompt_toolkit.application import get_app
from prompt_toolkit.completion import CompleteEvent, Completer, Completion
from prompt_toolkit.document import Document
from prompt_toolkit.history import History
from prompt_toolkit.layout.processors import Processor, Transformation, TransformationInput
from prompt_toolkit.output import create_output
from prompt_toolkit.output.vt100 import Vt100_Output
from prompt_toolkit.shortcuts import CompleteStyle, clear
from prompt_toolkit.utils import get_cwidth

from shoal.cli.shell.command_docs import CommandDocs
from shoal.cli.shell.history import HistoryFile, may_keep
from shoal.node.resp.inline import UnbalancedQuotes, split_words

_MAX_ASSISTED_LENGTH = 4096
"""A longer line gets no hints, because it would be parsed again after each key."""


class Editor:
    """Reads lines with hints, completion and a history. The caller keeps `docs` up to date."""

    def __init__(self, may_be_command: Callable[[Sequence[bytes]], bool]) -> None:
        self.docs = CommandDocs()
        self.shows_hints = True
        self.prompt = ""
        self._pasted: deque[str] = deque()
        output = create_output()
        if isinstance(output, Vt100_Output):
            output.enable_cpr = False  # each line would wait for the terminal to report its cursor
        self._session = PromptSession[str](
            history=_History(may_be_command),
            completer=_Completer(self),
            complete_style=CompleteStyle.READLINE_LIKE,
            complete_while_typing=False,
            input_processors=[_Hint(self)],
            enable_suspend=True,
            output=output,
        )

    def read_line(self, prompt: str) -> str:
        """Return the next line for the server. It is empty after Ctrl-C. Raises EOFError after Ctrl-D."""
        self.prompt = prompt
        if not self._pasted:
            try:
                self._pasted.extend(self._session.prompt(prompt).split("\n"))
            except KeyboardInterrupt:
                return ""
        line = self._pasted.popleft()
        match line.lower().split():
            case ["clear"]:
                clear()
            case [":set", "hints" | "nohints" as setting]:
                self.shows_hints = setting == "hints"
            case _:
                return line
        return ""

    def cancel(self) -> None:
        """Drop the remaining lines of a paste."""
        self._pasted.clear()


def _split(text: str) -> tuple[list[str], str] | None:
    """Return the finished words of a command, and the one being typed. Returns None inside quotes."""
    if len(text) > _MAX_ASSISTED_LENGTH or "\n" in text:
        return None
    try:
        words = [os.fsdecode(word) for word in split_words(os.fsencode(text))]
    except UnbalancedQuotes:
        return None
    unfinished = words.pop() if words and not text[-1].isspace() else ""
    has_repeat_count = bool(words) and words[0].isdigit()
    return words[1:] if has_repeat_count else words, unfinished


class _Completer(Completer):
    def __init__(self, editor: Editor) -> None:
        self._editor = editor

    def get_completions(self, document: Document, complete_event: CompleteEvent) -> Iterator[Completion]:
        """Yield the words that start as typed. They go on in the case that the user has begun with."""
        if (split := _split(document.text_before_cursor)) is None:
            return
        words, typed = split
        for word in self._editor.docs.next_words(words):
            if word.upper().startswith(typed.upper()):
                rest = word[len(typed) :].lower() if typed.islower() else word[len(typed) :]
                yield Completion(f"{rest} ", display=word)


class _Hint(Processor):
    """Shows the remaining arguments in gray after the text, as far as they fit into its row."""

    def __init__(self, editor: Editor) -> None:
        self._editor = editor

    def apply_transformation(self, transformation_input: TransformationInput) -> Transformation:
        fragments = transformation_input.fragments
        text = transformation_input.document.text
        is_typing = not get_app().is_done and not get_app().layout.is_searching
        if not (is_typing and self._editor.shows_hints) or (split := _split(text)) is None:
            return Transformation(fragments)
        hint = self._editor.docs.hint(split[0])
        if hint and not text[-1].isspace():
            hint = f" {hint}"
        width = max(transformation_input.width, 1)
        room = width - 1 - get_cwidth(self._editor.prompt + text) % width
        return Transformation([*fragments, ("fg:ansibrightblack", hint[:room])])


class _History(History):
    """Keeps secrets out of the session's history and the file. Each line of a paste is an entry.

    An unknown command can be recalled, but is not saved: it may be a mistyped AUTH, or a bare password.
    """

    def __init__(self, may_be_command: Callable[[Sequence[bytes]], bool]) -> None:
        super().__init__()
        self._may_be_command = may_be_command
        self._file = HistoryFile()

    def load_history_strings(self) -> Iterator[str]:
        return map(os.fsdecode, reversed(self._file.read()))

    def append_string(self, string: str) -> None:
        for line in string.split("\n"):
            if may_keep(os.fsencode(line)):
                super().append_string(line)

    def store_string(self, string: str) -> None:
        line = os.fsencode(string)
        if self._may_be_command(split_words(line)):
            self._file.append(line)
