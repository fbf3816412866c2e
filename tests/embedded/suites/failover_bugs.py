"""Applications with a typical bug each. With `is_fixed`, they have the usual fix."""

import json
import queue
import threading
import uuid

import redis

ONCE = "if redis.call('SET', KEYS[2], 1, 'NX') then redis.call('DECRBY', KEYS[1], ARGV[1]) end"
BUMP = "if redis.call('EXISTS', KEYS[1]) == 1 then redis.call('SADD', KEYS[1], ARGV[1]) end"
ADMIT = "redis.call('SADD', KEYS[1], ARGV[1])"


def twice(attempt):
    try:
        return attempt()
    except redis.ConnectionError:
        return attempt()


class Application:
    def __init__(self, client, is_fixed):
        self.redis = client
        self.is_fixed = is_fixed
        self.digest = client.script_load(ADMIT)
        self.messages = queue.Queue()

    def charge(self, amount):
        request = f"request:{uuid.uuid4()}"
        if self.is_fixed:
            twice(lambda: self.redis.eval(ONCE, 2, "credit", request, amount))
        else:
            twice(lambda: self.redis.decrby("credit", amount))

    def lock(self, token):
        is_new = twice(lambda: self.redis.set("lock", token, nx=True, ex=600))
        return is_new or (self.is_fixed and self.redis.get("lock") == token)

    def take_job(self):
        if self.is_fixed:
            self.redis.lmove("jobs", "taken")
            return self.redis.lindex("taken", 0)
        return self.redis.lpop("jobs")

    def is_allowed(self):
        if self.is_fixed:
            count, _ = self.redis.pipeline().incr("rate").expire("rate", 600, nx=True).execute()
        elif (count := self.redis.incr("rate")) == 1:
            self.redis.expire("rate", 600)
        return count <= 5

    def log_in(self):
        key = f"session:{uuid.uuid4()}"
        if self.is_fixed:
            self.redis.set(key, "ada", ex=600)
        else:
            self.redis.set(key, "ada")
            self.redis.expire(key, 600)

    def view(self):
        try:
            self.redis.set("seen", 1)
        except redis.ConnectionError as error:
            return 503, str(error) if self.is_fixed else error.message
        return 200, ""

    def admit(self, user):
        try:
            self.redis.evalsha(self.digest, 1, "admitted", user)
        except redis.exceptions.NoScriptError:
            if not self.is_fixed:
                raise
            self.redis.eval(ADMIT, 1, "admitted", user)

    def cached_price(self):
        if not self.redis.exists("price"):
            return None
        text = self.redis.get("price")
        return None if self.is_fixed and text is None else json.loads(text)

    def add_to_open_cart(self, item):
        if self.is_fixed:
            self.redis.eval(BUMP, 1, "cart", item)
        elif self.redis.exists("cart"):
            self.redis.sadd("cart", item)

    def listen(self):
        threading.Thread(target=self._listen, daemon=True).start()
        self.messages.get()

    def _listen(self):
        """Uses a bare connection, because a PubSub with retries subscribes again by itself."""
        connection = self.redis.connection_pool.make_connection()
        try:
            connection.send_command("SUBSCRIBE", "news")
            while (message := connection.read_response(push_request=True))[0] != b"message":
                self.messages.put("subscribed")
            self.messages.put(message[2])
        except redis.ConnectionError:
            if self.is_fixed:
                self._listen()
        finally:
            connection.disconnect()
            self.messages.put(None)

    def save(self):
        try:
            self.redis.set("saved", 1)
        except redis.ReadOnlyError:
            if self.is_fixed:
                self.redis.connection_pool.disconnect()
            raise

    def order(self):
        self.redis.hset("order", "total", 7)

    def total(self):
        order = self.redis.hgetall("order")
        return order.get(b"total") if self.is_fixed else order[b"total"]
