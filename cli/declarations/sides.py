"""The options for the second server of `shoal import` and `shoal compare`.

Each is an option of the first server with a prefix, such as `--from-cacert` or `--b-user`.
"""

from __future__ import annotations

from argparse import SUPPRESS, ArgumentParser, Namespace
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from shoal.cli.console.argument_values import positive
from shoal.cli.console.terminal import ask_password
from shoal.cli.console.usage import fold_in_usage
from shoal.cli.declarations.shared_options import add_tls_options
from shoal.cli.errors import CliError

if TYPE_CHECKING:
    from shoal.cli.network.addresses import Seeds
    from shoal.cli.network.client import Credentials
    from shoal.cli.network.tls import TlsOptions


@dataclass(frozen=True, slots=True)
class Sides:
    """The two servers of a command."""

    first: str
    second: str
    """What messages call them."""
    name: str
    """The argument with the second one's address. Its options begin with that name."""

    def add_options(self, parser: ArgumentParser) -> None:
        name = self.name
        group = parser.add_argument_group(
            f"options for {self.second}", f"It shares no login or TLS option with {self.first}."
        )
        add = group.add_argument
        prefixes = [f"--{name}-", "--cluster-from-"] if name == "from" else [f"--{name}-"]  # as in redis-cli
        add(*(f"{each}user" for each in prefixes), metavar="USER", help="user name")
        add(*(f"{each}pass" for each in prefixes), metavar="PASSWORD", help="password")
        add(*(f"{each}askpass" for each in prefixes), action="store_true", help="ask for the password")
        add(f"--{name}-timeout", type=positive, metavar="MS", help="its own --timeout")
        add(f"--{name}-no-tls", action="store_true", help=SUPPRESS)  # the default
        add_tls_options(group, f"--{name}-")
        fold_in_usage(parser, group._group_actions, f"--{name}-OPTIONS")

    def name_first(self, credentials: Credentials) -> Credentials:
        """Return the first server's credentials, with what errors must say to tell it from the second."""
        hint = f". The TLS options of {self.second} begin with --{self.name}-"
        tls = credentials.tls and replace(credentials.tls, hint=hint)
        return replace(credentials, side=self.first, tls=tls)

    def second_credentials(self, options: Namespace) -> Credentials:
        """Build the second server's credentials. It never gets the first one's login or TLS options."""
        from shoal.cli.logins import complete_login, report_ignored
        from shoal.cli.network.client import CONNECT_TIMEOUT, Credentials

        url: Seeds = getattr(options, self.name)
        own = self._own_options(options)
        report_ignored(url.parameters.ignored, f"the URL of {self.second}")
        password = ask_password(f" of {url.addresses[0]}") if own.askpass else getattr(own, "pass")
        user = own.user or url.user or (url.lone_word if password else None)
        login = complete_login(user, password or url.password, url)
        return Credentials(
            login.user,
            login.password,
            may_be_user=login.may_be_user,
            tls=self._second_tls(own, url),
            connect_timeout=url.parameters.connect_timeout or CONNECT_TIMEOUT,
            side=self.second,
            prefix=f"--{self.name}-",
        )

    def second_timeout_ms(self, options: Namespace) -> int:
        return int(self._own_options(options).timeout or options.timeout)

    def _own_options(self, options: Namespace) -> Namespace:
        """Return the second server's options, without their prefix."""
        prefix = f"{self.name}_"
        given = vars(options).items()
        return Namespace(
            **{name.removeprefix(prefix): value for name, value in given if name.startswith(prefix)}
        )

    def _second_tls(self, own: Namespace, url: Seeds) -> TlsOptions | None:
        from shoal.cli.network.tls import TlsOptions
        from shoal.cli.tls_choice import given_tls, with_url

        prefix = f"--{self.name}-"
        tls = given_tls(own, url)
        if not (own.tls or url.tls or tls != TlsOptions()):
            return None
        if own.no_tls:
            asker = "the URL" if url.tls else "an option"
            raise CliError(f"{asker} of {url.addresses[0]} asks for TLS; leave out {prefix}no-tls")
        return replace(with_url(tls, url, url.addresses), prefix=prefix)
