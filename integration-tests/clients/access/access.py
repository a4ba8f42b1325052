"""Has four clients of Kafka log in, be refused, lose their permissions while they are connected, and log in again and again; and Kafka's
tools administer all that. Fails unless each of them notices what it would notice on Kafka.

Each client is a program that reads lines from its stdin, such as `write BROKERS CA MECHANISM USER SECRET TOPIC`. It answers each with `done`
or the name of an error and what it says. SECRET is a password, or a file with a token. What writes stays connected until it fails."""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

import jwt
from cryptography.hazmat.primitives.asymmetric import rsa
from jwt.algorithms import RSAAlgorithm
from testkit.checks import Failure
from testkit.report import scratch
from testkit.seawall import Dev

HERE = Path(__file__).parent
TIMEOUT = 20  # for what a client does, in seconds
CUT_OFF = 5  # Within this after a change, an old connection can do nothing any more.
PATIENCE = 60  # until a client tells why: it tries again for a while.
# What producers of java and kafka-python say that were cut off: they try to connect again for TIMEOUT / 2, and tell the reason only to their log.
TIMED_OUT = ["REQUEST_TIMED_OUT", "KafkaTimeoutError"]
PAUSE = 0.05  # between two records
SESSION_MS = 3_000  # after which clients have to log in again in the second cluster
KEPT = 10  # For how many seconds they write there.
ISSUER, AUDIENCE = "https://issuer.example", "seawall"
PASSWORDS = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"]
TOKEN = "OAUTHBEARER"
# What a broker says to everybody whom it does not let in.
REFUSAL = "authentication failed: the credentials are invalid"

# kafkajs takes the refusal of a token for a success, and goes on until the connection ends.
OVERLOOKED = ["KafkaJSConnectionClosedError"]


def check(what: str, is_right: bool, found: object) -> None:
    if not is_right:
        raise Failure(f"{what}: {found}")


class Issuer:
    """Signs tokens."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
        self.keys = folder / "keys.json"
        self.keys.write_text(json.dumps({"keys": [RSAAlgorithm.to_jwk(self.key.public_key(), as_dict=True)]}))

    def token(self, user: str, seconds: int = 3600, key: rsa.RSAPrivateKey | None = None) -> str:
        """Returns the file of a token that is good for so long."""
        now = int(time.time())
        claims = {"iss": ISSUER, "aud": AUDIENCE, "sub": user, "iat": now - 3600, "exp": now + seconds}
        with tempfile.NamedTemporaryFile("w", dir=self.folder, suffix=".jwt", delete=False) as file:
            file.write(jwt.encode(claims, key or self.key, "RS256"))
        return file.name


class Cluster(Dev):
    def set_password(self, user: str, password: str) -> None:
        self.command("user", "set", user, stdin=password.encode())

    def login(self, mechanism: str, user: str, secret: str) -> str:
        return f"{self.bootstrap} {self.data}/tls/ca.pem {mechanism} {user} {secret}"


class Client:
    """The program of a client. Its user has the same name."""

    def __init__(self, name: str, refused: str, command: Sequence[str | Path], **environment: str) -> None:
        self.name = name
        self.refused = refused  # what it calls a refused login
        environment |= {"TIMEOUT": str(TIMEOUT)}
        self.process = subprocess.Popen(
            command, env=os.environ | environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True
        )

    def ask(self, action: str, login: str, *names: str) -> str:
        assert self.process.stdin and self.process.stdout
        print(action, login, *names, file=self.process.stdin, flush=True)
        return self.process.stdout.readline().strip() or "the program has ended"

    def expect(self, wanted: str, action: str, login: str, *names: str) -> None:
        begin = time.monotonic()
        answer = self.ask(action, login, *names)
        what = f"{self.name}: {' '.join([action, *names])} as {' '.join(login.split()[2:4])}"
        check(what, answer.split()[0] == wanted, f"{answer} after {time.monotonic() - begin:.1f} s, expected {wanted}")


class Test(NamedTuple):
    """Everything that a part of the test uses."""

    cluster: Cluster
    brief: Cluster  # Its sessions are short.
    issuer: Issuer


def losers(client: Client) -> list[str]:
    """The users whose password is changed, who are removed, and whose ACL is removed."""
    return [f"{client.name}-{how}" for how in ["changed", "removed", "revoked"]]


def prepare(test: Test, client: Client) -> str:
    name = client.name
    test.cluster.set_password(name, name)
    test.cluster.command("acl", "allow", name, "all", "--topic", name, "--group", name, "--transactional-id", name, "--prefixed")
    # If a client may not even find a coordinator, kafkajs does not say why.
    test.cluster.command("acl", "allow", name, "describe", "--group", "others", "--transactional-id", "others")
    for user in losers(client):
        test.cluster.set_password(user, user)
        test.cluster.command("acl", "allow", user, "write", "--topic", f"{name}-open")
    return "has its users"


def log_in(test: Test, client: Client) -> str:
    """Administers, writes and reads after each kind of login."""
    name = client.name
    logins = {mechanism: test.cluster.login(mechanism, name, name) for mechanism in PASSWORDS}
    logins[TOKEN] = test.cluster.login(TOKEN, name, test.issuer.token(name))
    for mechanism, login in logins.items():
        topic = f"{name}-{mechanism}"
        client.expect("done", "create", login, topic)
        client.expect("done", "write", login, topic)
        client.expect("done", "read", login, topic, topic)
        client.expect("done", "delete", login, topic)
    return f"administers, writes and reads with {', '.join(logins)}"


def be_denied(test: Test, client: Client) -> str:
    login = test.cluster.login("SCRAM-SHA-512", client.name, client.name)
    topic = f"{client.name}-denied"
    client.expect("done", "create", login, topic)
    client.expect("TOPIC_AUTHORIZATION_FAILED", "create", login, "others")
    client.expect("TOPIC_AUTHORIZATION_FAILED", "write", login, "others")
    client.expect("GROUP_AUTHORIZATION_FAILED", "read", login, topic, "others")
    client.expect("TRANSACTIONAL_ID_AUTHORIZATION_FAILED", "transact", login, "others")
    client.expect("CLUSTER_AUTHORIZATION_FAILED", "administer", login)
    return "is told that it may not use a topic, a group, a transactional id and the cluster"


def lose_access(test: Test, client: Client) -> str:
    """Measures for how long an old connection still works."""
    topic = f"{client.name}-open"
    client.expect("done", "create", test.cluster.login("PLAIN", client.name, client.name), topic)

    def measure(what: str, user: str, wanted: str, change: Callable[[], object]) -> str:
        login = test.cluster.login("SCRAM-SHA-256", user, user)
        client.expect("done", "write", login, topic)
        change()
        begin = last = time.monotonic()
        while (answer := client.ask("write", login, topic)).split()[0] not in (wanted, *TIMED_OUT):
            now = time.monotonic()
            if answer == "done":
                last = now
            check(f"{client.name} still writes after {what}", last - begin < CUT_OFF, f"{last - begin:.1f} s")
            check(f"{client.name} does not say {wanted} after {what}", now - begin < PATIENCE, answer)
            time.sleep(PAUSE)
        return f"{what} {last - begin:.1f} s (told {answer.split()[0]} after {time.monotonic() - begin:.1f} s)"

    changed, removed, revoked = losers(client)
    times = [
        measure("a new password", changed, client.refused, lambda: test.cluster.set_password(changed, "other")),
        measure("the removal of its user", removed, client.refused, lambda: test.cluster.command("user", "remove", removed)),
        measure("that of its ACL", revoked, "TOPIC_AUTHORIZATION_FAILED", lambda: test.cluster.command("acl", "remove", revoked)),
    ]
    return f"still writes after {', '.join(times)}"


def log_in_again(test: Test, client: Client) -> str:
    password = test.brief.password("app")
    login, topic = test.brief.login("SCRAM-SHA-512", "app", password), f"app-{client.name}"
    client.expect("done", "create", login, topic)
    end, count = time.monotonic() + KEPT, 0
    while time.monotonic() < end:
        client.expect("done", "write", login, topic)
        count += 1
        time.sleep(PAUSE)
    return f"writes {count} records in {KEPT} s without an error, in sessions of {SESSION_MS / 1000:.0f} s"


def be_refused(test: Test, client: Client) -> str:
    other_key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
    # Brokers permit clocks to differ by 30 s.
    tokens = [test.issuer.token(client.name, seconds=-60), test.issuer.token(client.name, key=other_key)]
    logins = [test.cluster.login(TOKEN, client.name, token) for token in tokens]
    for mechanism in ["PLAIN", "SCRAM-SHA-512"]:
        logins += [test.cluster.login(mechanism, user, "wrong") for user in [client.name, "unknown"]]
    told = 0
    for login in logins:
        answer = client.ask("read", login, "others", "others")
        what = f"{client.name} with a wrong login as {' '.join(login.split()[2:])}"
        is_told = answer.startswith(client.refused) and REFUSAL in answer
        told += is_told
        check(what, is_told or answer.split()[0] in OVERLOOKED, answer)
    reason = "always for the same reason" if told == len(logins) else f"and notices the reason {told} of {len(logins)} times"
    return f"is refused with a wrong password, as an unknown user, and with an expired or wrongly signed token, {reason}"


def start_clients(installed: Path) -> Iterable[Client]:
    refused = "SASL_AUTHENTICATION_FAILED"
    java = ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{installed}/java/*:{installed}/java", "JavaClient"]
    yield Client("java", refused, java)
    yield Client("kafka-python", refused, [sys.executable, HERE / "kafka_python.py"])
    yield Client("librdkafka", "_AUTHENTICATION", [sys.executable, HERE / "librdkafka.py"])
    yield Client("kafkajs", "KafkaJSSASLAuthenticationError", ["node", HERE / "kafkajs.js"], NODE_PATH=f"{installed}/kafkajs/node_modules")


def use_tools(cluster: Cluster, installed: Path) -> None:
    users = cluster.data / "users"
    command = ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{installed}/java/*:{installed}/java", "KafkaTools", cluster.bootstrap]
    tools = subprocess.run([*command, users / "admin.properties", users / "app.properties"], check=False, timeout=120)
    check("Kafka's tools", tools.returncode == 0, "see above")


def run(test: Test, installed: Path) -> None:
    clients = list(start_clients(installed))
    # Wrong logins come last: they slow down the first logins of others from this machine.
    parts = [prepare, log_in, be_denied, lose_access, log_in_again, be_refused]

    def report(part: Callable[[Test, Client], str], client: Client) -> None:
        begin = time.monotonic()
        print(f"{client.name} {part(test, client)} [{time.monotonic() - begin:.1f} s]", flush=True)

    with ThreadPoolExecutor() as pool:
        try:
            tools = pool.submit(use_tools, test.cluster, installed)
            for part in parts:
                for done in [pool.submit(report, part, client) for client in clients]:
                    done.result()
            tools.result()
        finally:  # Else the pool would wait for them.
            for client in clients:
                client.process.kill()
                client.process.wait()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", type=Path, required=True, metavar="FILE", help="the program seawall")
    parser.add_argument("--clients", type=Path, required=True, metavar="DIR", help="where the clients are installed")
    options = parser.parse_args()
    with scratch("access") as folder:
        issuer = Issuer(folder)
        configs = {
            "client.authentication": ",".join([*PASSWORDS, TOKEN]).lower(),
            "oauth.issuer": ISSUER,
            "oauth.audience": AUDIENCE,
            "oauth.keys": issuer.keys,
        }
        tokens = [f"-Xbroker:{key}={value}" for key, value in configs.items()]
        lifetime = ["--controllers=1", "--brokers=1", f"-Xbroker:login.lifetime.max.ms={SESSION_MS}"]
        with (
            Cluster(options.program, folder / "main", "--secure", *tokens) as cluster,
            Cluster(options.program, folder / "brief", "--secure", *lifetime) as brief,
        ):
            try:
                run(Test(cluster, brief, issuer), options.clients)
            except Failure as failure:
                sys.exit(f"access: {failure}")


if __name__ == "__main__":
    main()
