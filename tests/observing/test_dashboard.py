"""The page in headless Chromium. Screenshots go to the tests' temporary directories."""

from __future__ import annotations

import json
import socket
import time
from base64 import b64decode
from contextlib import closing
from http.client import HTTPConnection
from itertools import count, product
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest

from shoal import Cluster
from shoal.cluster.slots import key_slot
from tests.cli.conftest import shoal
from tests.observing.staged import Stage, serving
from tests.observing.tools import CHROMEDRIVER, CHROMIUM, PATIENT, chromium, dashboard, emulate, skewed_load
from tests.processes.nodes import wait_until
from tests.support.optional import import_or_skip
from tests.support.patience import DEADLINE_SECONDS
from tests.support.peers import needs
from tests.support.ports import HOST

webdriver = import_or_skip("selenium.webdriver")
ActionChains = webdriver.ActionChains
Keys = webdriver.Keys

pytestmark = [pytest.mark.processes, needs(CHROMIUM, CHROMEDRIVER)]


class Page:
    def __init__(self, browser) -> None:
        self.browser = browser

    def evaluate(self, expression: str, *arguments: object):
        return self.browser.execute_script(f"return {expression}", *arguments)

    def text(self, selector: str) -> str:
        return self.evaluate("document.querySelector(arguments[0])?.textContent ?? ''", selector)

    def wait_for(self, selector: str, text: str) -> None:
        wait_until(lambda: text in self.text(selector), f"{selector} shows {text}")

    def requests(self) -> list[str]:
        return self.evaluate("performance.getEntriesByType('resource').map(each => each.name)")

    def press(self, *keys: str) -> None:
        ActionChains(self.browser).send_keys(*keys).perform()

    def save(self, path) -> None:
        options = {"captureBeyondViewport": True, "optimizeForSpeed": True}
        shot = self.browser.execute_cdp_cmd("Page.captureScreenshot", options)
        path.write_bytes(b64decode(shot["data"]))


@pytest.fixture(scope="module")
def cluster():
    """The tests that do not need it come first, so that its nodes do not idle beside them."""
    config = {**PATIENT, "busy-reply-threshold": int(DEADLINE_SECONDS * 1000)}  # some tests run a slow script
    with Cluster(password="secret", config=config) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def url(cluster):
    with dashboard(cluster.url, "--allow-host", "Ops.example") as url:
        yield url


@pytest.fixture(scope="module")
def browser():
    with chromium() as browser:
        yield browser


@pytest.fixture
def page(browser, url):
    emulate(browser, 1280)
    browser.get(url)
    page = Page(browser)
    page.wait_for("#state", "healthy")
    loaded_at = page.evaluate("performance.timeOrigin")
    yield page
    assert page.evaluate("performance.timeOrigin") == loaded_at, "the page was reloaded"
    assert all(name.startswith(url) for name in page.requests())
    assert browser.get_log("browser") == []


def call(node, *command):
    with node.client(socket_timeout=DEADLINE_SECONDS) as client:
        return client.execute_command(*command)


def test_each_primary_is_listed_with_its_whole_databases(browser):
    with (
        Cluster(plain=True, primaries=2, replicas=0, config=PATIENT) as cluster,
        dashboard(f"redis://{HOST}:{cluster.plain_node.plain_port}/1") as url,
    ):
        with cluster.plain_client(1) as client:
            client.mset({"a": 1, "b": 2})
        browser.get(url)
        page = Page(browser)
        page.wait_for("#databases", f"{HOST}:{cluster.primary_of_database(1).port}db1 2db3db5")
        assert not page.evaluate("document.getElementById('homes').hidden")
        page.press("/", "b")
        home, owner = cluster.primary_of_database(1).port, cluster.nodes[0].port
        assert page.text("#route") == f"In db1: Slot 8192 → {HOST}:{home}In db0: Slot 3300 → {HOST}:{owner}"
        browser.get("about:blank")  # or its failing requests would show in the log of the next test
        assert browser.get_log("browser") == []


def test_a_lost_shard_stands_out_among_100_nodes(browser, tmp_path, monkeypatch):
    # One second for each round, however slow the browser is. A chart interrupts its line at a longer gap.
    monkeypatch.setattr("shoal.cli.live.monitor.time", SimpleNamespace(time=count(time.time()).__next__))
    stage, page = Stage(shards=50), Page(browser)
    stage.play()
    stage.fail(33)
    stage.fail(83)
    stage.fields["cluster_state"] = "fail"
    with serving(stage.monitor) as url:
        emulate(browser, 1280)
        browser.get(url)
        page.wait_for("#state", "healthy")
        stage.play(2)
        page.wait_for("#state", "down")
        points = "document.querySelector('.line').getAttribute('d').split('L').length"
        wait_until(lambda: page.evaluate(points) == 3, "the chart has both new rounds")
        page.save(tmp_path / "100-nodes.png")
        addresses = "[...nodes.querySelectorAll('button')].map(button => button.textContent)"
        assert page.evaluate(addresses)[:2] == [str(stage.address(33)), str(stage.address(83))]
        assert page.evaluate("[...arcs.children].findIndex(arc => arc.matches('.lost'))") == 33
        assert (
            page.evaluate("new Set([...arcs.children].map(arc => getComputedStyle(arc).stroke)).size") == 50
        )
        assert f"49,000** without {stage.address(33)}" in page.text("#totals")
        assert page.text("[data-chart='Commands/s'] .values") == "60k30k0"
        assert page.requests().count(f"{url}history") == 1
        ActionChains(browser).move_to_element(browser.find_element("css selector", "figure svg")).perform()
        page.wait_for("[data-chart='Memory'] b", "4.5 GB")  # the oldest sample is the nearest
        assert page.text("#moment").startswith("at ")
        browser.find_element("id", "node-filter").send_keys("replica :707")
        assert page.evaluate(addresses) == [str(stage.address(index)) for index in range(70, 80)]
        browser.get("about:blank")
    assert browser.get_log("browser") == []


def test_traffic_shows_at_both_widths_and_in_both_schemes(cluster, page, tmp_path):
    key = "<img src=x onerror=alert(1)>" + "long" * 50
    with skewed_load(cluster, key):
        call(cluster.primary_of(key), "EVAL", "for i = 1, 3e7 do end", 0, key)
        page.wait_for("#slow-log", key[:100])
        page.wait_for("#hot-keys code", key)
        assert page.text("#hot-keys small") == f"{HOST}:{cluster.primary_of(key).port}"
        page.wait_for("#hot-slots code", str(key_slot(key.encode())))
        cell = f"#heat i[data-slot='{key_slot(key.encode()) // 16 * 16}'][style*='--hot']"
        wait_until(lambda: page.evaluate("document.querySelector(arguments[0])", cell), "the cell is hot")
        page.press(Keys.TAB, Keys.ENTER)
    assert page.text("#state") == "paused"
    assert page.evaluate("document.images.length") == 0
    for width, scheme in product((1280, 400), ("light", "dark")):
        emulate(page.browser, width, scheme)
        page.save(tmp_path / f"{width}-{scheme}.png")
        boxes = "[...document.querySelectorAll('html, .card')]"
        assert (
            page.evaluate(f"{boxes}.filter(box => box.scrollWidth > box.clientWidth).map(box => box.id)")
            == []
        )
        red = int(page.evaluate(r"getComputedStyle(document.body).backgroundColor.match(/\d+/)[0]"))
        assert (red < 128) == (scheme == "dark")


def test_stored_values_need_the_token(cluster, url, browser):
    def fetch(path: str) -> bytes:
        with closing(HTTPConnection(HOST, urlsplit(url).port)) as connection:
            connection.request("GET", path)
            return connection.getresponse().read()

    def has_values() -> bool:
        state = json.loads(fetch(f"/{token}/state"))
        return all("private" in str(state[name]) for name in ("hot_keys", "slow_log"))

    token, page = urlsplit(url).path.strip("/"), Page(browser)
    with skewed_load(cluster, "private"):
        call(cluster.primary_of("private"), "EVAL", "for i = 1, 3e7 do end", 0, "private")
        wait_until(has_values, "the state with the token names the key")
        for path in ("/state", "/history", "/", "/sizes", "/other/state", f"/{token[:-1]}/state"):
            body = fetch(path)
            assert b"private" not in body and token.encode() not in body
        assert b"has a new URL" in fetch("/earlier-token/")
        browser.get(url.replace(f"{token}/", ""))
        page.wait_for("#hot-keys code", "(hidden)")
    page.wait_for("#slow-note", "open the URL that shoal dashboard printed")
    browser.get("about:blank")
    assert browser.get_log("browser") == []


def test_enter_shows_a_keys_type_and_ttl_and_only_on_this_machine_its_value(cluster, page):
    key, value = "<b>é&?%41", "<img src=x>" + "x" * 1000
    call(cluster.primary_of(key), "SET", key, value, "EX", 10 * 3600)
    page.press("/", key, Keys.ENTER)
    page.wait_for("#found", "string, 1011 bytes")
    assert "expires in 10 hoursAs of " in page.text("#found")  # no value: this dashboard has --allow-host
    page.evaluate("measure.click()")
    page.wait_for("#rankings", f"{key}slot {key_slot(key.encode())}")
    assert "Every key was measured" in page.text("#sizes-note")
    assert page.evaluate("document.images.length") == 0

    other = Page(page.browser)
    first_tab = page.browser.current_window_handle
    with dashboard(cluster.url) as private_url:
        page.browser.switch_to.new_window("tab")
        try:
            other.browser.get(private_url)
            other.wait_for("#state", "healthy")
            other.press("/", key, Keys.ENTER)
            other.wait_for("#found code", f"{value[:200]}…")
        finally:
            page.browser.close()
            page.browser.switch_to.window(first_tab)


def test_the_keyboard_finds_keys_sorts_and_opens_details(cluster, page, tmp_path):
    wait_until(
        lambda: page.press(Keys.TAB) or page.evaluate("document.activeElement === ring"), "Tab gets there"
    )
    page.press(Keys.ARROW_LEFT)
    assert page.text("#center b") == "16383"
    for key in ("é/x", "a{b}{c}", "{}{b}", "{{b}}"):
        page.press("/", key, Keys.TAB)
        assert page.text("#route").endswith(
            f" {key_slot(key.encode())} → {HOST}:{cluster.primary_of(key).port}"
        )
    page.press(Keys.TAB, Keys.TAB, Keys.ENTER, Keys.ENTER)
    order = sorted(cluster.nodes, key=lambda node: -node.port)
    assert page.evaluate("[...nodes.rows].map(row => row.dataset.node)") == [node.id for node in order]
    page.press(Keys.TAB * page.evaluate("columns.cells.length"), Keys.ENTER)
    assert order[0].id in page.text("dialog[open]")
    page.save(tmp_path / "details.png")
    page.press(Keys.ESCAPE)
    updated = page.text("#updated")
    wait_until(lambda: page.text("#updated") != updated, "the next update")
    assert page.evaluate("document.activeElement.textContent") == f"{HOST}:{order[0].port}"


@pytest.mark.parametrize(
    ("method", "host", "status"),
    [
        ("GET", "localhost:1", 200),
        ("GET", "[::1]:8", 200),
        ("GET", "ops.EXAMPLE", 200),
        ("GET", "other.example", 403),
        ("GET", "127.0.0.1.example:80", 403),
        ("GET", "", 403),
        ("POST", "localhost", 405),
    ],
)
def test_only_reading_under_a_known_name_is_allowed(url, method, host, status):
    assert urlsplit(url).hostname == HOST
    with closing(HTTPConnection(HOST, urlsplit(url).port)) as connection:
        connection.request(method, "/state", headers={"Host": host})
        response = connection.getresponse()
        assert response.status == status
        assert b"secret" not in response.read()


def test_a_port_in_use_is_reported(cluster):
    with socket.create_server((HOST, 0)) as taken:
        outcome = shoal("dashboard", cluster.url, "--port", taken.getsockname()[1])
    assert outcome.status == 1
    assert "Address already in use; choose another" in outcome.err


def test_a_migration_and_a_failover_of_the_seed_appear_live(cluster, page, tmp_path):
    source, target, _ = cluster.primaries
    (heir,) = cluster.replicas_of(source)
    cluster.pause(target)
    call(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 1000, 2999, "NODE", target.id)
    page.wait_for("#moves", f"Moving slots 1000-2999 from {HOST}:{source.port} to {HOST}:{target.port}")
    page.save(tmp_path / "migration.png")
    cluster.resume(target)
    page.wait_for("#events", f"{target.port} received slots from {HOST}:{source.port} [1000-2999]")
    wait_until(lambda: not page.text("#moves"), "the migration ends")
    page.wait_for(f"tr[data-node='{source.id}']", "3,461")
    ring = page.evaluate("arcs.firstChild.outerHTML")

    for node in cluster.nodes:
        call(node, "CONFIG", "SET", "cluster-node-timeout", 2000)
    cluster.kill(source)
    page.wait_for("#events", f"{heir.port} took over from {HOST}:{source.port}")
    page.wait_for(f"tr[data-node='{heir.id}']", "primaryok3,461")
    page.wait_for(f"tr[data-node='{source.id}']", "failed")
    page.wait_for("#problems", f"{source.port} is down")
    page.wait_for("#cautions", f"{heir.port} has no working replica")
    assert "vote" not in page.text("#events")
    page.evaluate("votes.click()")
    assert "vote" in page.text("#events")
    wait_until(lambda: page.evaluate("arcs.firstChild.outerHTML") == ring, "the shard keeps its color")
    page.press(Keys.TAB, Keys.TAB, Keys.ENTER)
    page.save(tmp_path / "failover.png")
