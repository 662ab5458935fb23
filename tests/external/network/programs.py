"""A program on a host, which has a client and makes the calls that a test asks for, one line of JSON each."""

import contextlib
import json
import pkgutil
import select
import sys
from subprocess import PIPE

from pubsub_cluster import Client, PubSubError

CALL_S_MAX = 150


class CallError(Exception):
    """The client in a program has raised an error."""

    def __init__(self, kind, code, text):
        super().__init__(f"{kind}: {text}")
        self.kind, self.code, self.text = kind, code, text


class Program:
    """The test's end. It returns once the program has made its client, which has made no call yet."""

    def __init__(self, host, command, options):
        self.host, self.options = host, options
        self._process = host.start(*command, json.dumps(options), stdin=PIPE, stdout=PIPE)
        self.result()

    def begin(self, function, /, *arguments, **keywords):
        """Start `function(client, ...)`: a method of `Client`, a module's function, or a function's name."""
        name = function if isinstance(function, str) else _name_of(function)
        print(json.dumps([name, arguments, keywords]), file=self._process.stdin, flush=True)

    def result(self):
        assert select.select([self._process.stdout], [], [], CALL_S_MAX)[0], "the call does not end"
        line = self._process.stdout.readline()
        assert line, f"the program has ended: {self.host.log}"
        reply = json.loads(line)
        if "error" in reply:
            raise CallError(*reply["error"])
        return reply.get("value")

    def call(self, function, /, *arguments, **keywords):
        self.begin(function, *arguments, **keywords)
        return self.result()

    def failure(self, function, /, *arguments, **keywords):
        """Return the error of a call that must fail."""
        try:
            value = self.call(function, *arguments, **keywords)
        except CallError as error:
            return error
        raise AssertionError(f"the call has returned {value!r}")

    def exit(self):
        self._process.stdin.close()
        self._process.wait(CALL_S_MAX)


def _name_of(function):
    if getattr(Client, function.__name__, None) is function:  # its own name is that of what it wraps
        return f"pubsub_cluster:Client.{function.__name__}"
    return f"{function.__module__}:{function.__name__}"


def serve(options):
    client = Client(**options)
    print("{}", flush=True)
    for line in sys.stdin:
        name, arguments, keywords = json.loads(line)
        try:
            with contextlib.redirect_stdout(sys.stderr):
                reply = {"value": pkgutil.resolve_name(name)(client, *arguments, **keywords)}
        except PubSubError as error:
            reply = {"error": [type(error).__name__, error.code, str(error)]}
        print(json.dumps(reply, default=lambda _: None), flush=True)


if __name__ == "__main__":
    serve(json.loads(sys.argv[1]))
