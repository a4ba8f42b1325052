"""Commands that pages find on their PATH: stand-ins for sudo and systemd, and helpers for hidden setup. README.md describes them."""

import argparse
import os
import re
import select
import shlex
import shutil
import signal
import subprocess
import sys
import time
import tomllib
import urllib.request
from collections.abc import Callable
from pathlib import Path

import pidfd
import transaction
from sandbox import ADDRESSES, STORE_ADDRESS, folder, on_machine

SCRATCH = Path(os.environ["MANUAL_SCRATCH"])
MACHINE = os.environ["MANUAL_MACHINE"]
ROLES = {"c": "controller", "b": "broker"}
METRICS_PORTS = {"c": 9101, "b": 9100}
# The cluster that docs/operations/install.md sets up.
CLUSTER_ID = "6f1c2a9e-4b7d-4e55-9a30-8d2f5c71b0e4"
DIRECTORY_IDS = [
    "1d0b7c52-93ae-4f68-b1c4-07e5a2d9f311",
    "2a94e6f0-5c1b-47d3-8e72-b6f3c0a41d22",
    "3c57f8b1-e20d-4a96-a5b8-49d1e7c6f033",
    "4e81a2d7-6b3f-4c05-9d27-f8a0b5c3e144",
]
FIRST_MACHINES = ["c1", "c2", "c3", "b1", "b2", "b3"]
BOOTSTRAP = "b1.example:9092,b2.example:9092,b3.example:9092"
WAIT_SECONDS = 50
POLL_SECONDS = 0.1


def sudo(arguments: list[str]) -> None:
    """Like the real one, it does not pass Seawall's variables on."""
    command = arguments[2:] if arguments[0] == "-u" else arguments
    os.execvpe(command[0], command, {k: v for k, v in os.environ.items() if not k.startswith("SEAWALL_")})


def unit_file(machine: str, suffix: str) -> Path:
    return folder(SCRATCH, machine) / f"unit.{suffix}"


def check_unit(unit: str) -> None:
    if not MACHINE or unit.removesuffix(".service") != f"seawall-{ROLES[MACHINE[0]]}":
        sys.exit(f"the machine {MACHINE!r} has no unit {unit}")


def running(machine: str) -> int | None:
    """A descriptor of the machine's node, if that runs."""
    try:
        process = pidfd.of_process(int(unit_file(machine, "pid").read_text()))
    except (FileNotFoundError, ProcessLookupError):
        return None
    return None if select.select([process], [], [], 0)[0] else process


def stop(machines: list[str], how: signal.Signals) -> None:
    processes = [process for machine in machines if (process := running(machine)) is not None]
    for process in processes:
        pidfd.send_signal(process, how)
    for process in processes:
        select.select([process], [], [])


def start(machine: str) -> None:
    if running(machine) is not None:
        return
    role = ROLES[machine[0]]
    config = tomllib.loads((folder(SCRATCH, machine) / f"etc/seawall/{role}.toml").read_text())
    command = ["seawall", role, "--config", f"/etc/seawall/{role}.toml"]
    # All machines share one network, so "every address" has to mean the machine's own.
    for key, value in flattened(config).items():
        if key.endswith("listen") and value.startswith("0.0.0.0:"):
            command += ["-X", f"{key}={value.replace('0.0.0.0', ADDRESSES[machine])}"]
    with unit_file(machine, "log").open("a") as log:
        node = subprocess.Popen(
            on_machine(SCRATCH, machine, f"exec {shlex.join(command)}"),
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            env={k: v for k, v in os.environ.items() if not k.startswith("SEAWALL_")},
            start_new_session=True,
        )
    unit_file(machine, "pid").write_text(str(node.pid))


def flattened(table: dict[str, object], prefix: str = "") -> dict[str, str]:
    result: dict[str, str] = {}
    for key, value in table.items():
        result |= flattened(value, f"{prefix}{key}.") if isinstance(value, dict) else {prefix + key: str(value)}
    return result


def systemctl(arguments: list[str]) -> None:
    *words, unit = arguments
    check_unit(unit)
    verb = " ".join(words)
    if verb == "is-active":
        active = running(MACHINE) is not None
        print("active" if active else "inactive")
        sys.exit(0 if active else 3)
    stops, starts = verb in ("stop", "disable --now", "restart"), verb in ("start", "enable --now", "restart")
    if not stops and not starts:
        sys.exit(f"the stand-in for systemctl cannot {verb}")
    if stops:
        stop([MACHINE], signal.SIGTERM)
    if starts:
        start(MACHINE)


def journalctl(arguments: list[str]) -> None:
    parser = argparse.ArgumentParser("journalctl")
    parser.add_argument("-u", required=True)
    parser.add_argument("-o", required=True, choices=["cat"])
    parser.add_argument("-n", type=int, default=0)
    options = parser.parse_args(arguments)
    check_unit(options.u)
    sys.stdout.writelines(unit_file(MACHINE, "log").read_text().splitlines(keepends=True)[-options.n :])


def locality(number: int, dcs: int) -> str:
    return f"eu/dc{(number - 1) % dcs + 1}/rack{(number - 1) // dcs + 1}"


def configure(machine: str, dcs: int = 3) -> None:
    """Writes the configuration that docs/operations/install.md shows. Machines 4 to 6 are in data centres 1 to 3 again."""
    role, number = ROLES[machine[0]], int(machine[1])
    controllers = range(1, 5 if dcs == 2 else 4)
    lines = [
        f"node.id = {number}",
        f'node.locality = "{locality(number, dcs)}"',
        f'data.dir = "/var/lib/seawall/{role}"',
        f'metrics.listen = "0.0.0.0:{METRICS_PORTS[machine[0]]}"',
    ]
    if role == "controller":
        voters = [f"{n}@c{n}.example:9093@{locality(n, dcs)}#{DIRECTORY_IDS[n - 1]}" for n in controllers]
        lines += ['listen = "0.0.0.0:9093"', f'advertise = "{machine}.example:9093"', f"voters = {voters}"]
    else:
        for listener, port in [("client", 9092), ("internal", 9094)]:
            lines += [f'{listener}.listen = "0.0.0.0:{port}"', f'{listener}.advertise = "{machine}.example:{port}"']
        lines.append(f"controllers = {[f'c{n}.example:9093' for n in controllers]}")
    text = "".join(f"{line}\n" for line in lines).replace("'", '"')
    (folder(SCRATCH, machine) / f"etc/seawall/{role}.toml").write_text(text)


def add_node(machines: list[str], dcs: int = 3) -> None:
    for machine in machines:
        role = ROLES[machine[0]]
        configure(machine, dcs)
        script = f"sudo seawall format {role} --config /etc/seawall/{role}.toml --cluster-id {CLUSTER_ID}"
        subprocess.run(on_machine(SCRATCH, machine, script), check=True)
    for machine in machines:
        start(machine)


def wait_until_healthy(machines: list[str]) -> None:
    for machine in machines:
        wait_for(["seawall", "healthcheck", f"{machine}.example:{METRICS_PORTS[machine[0]]}"])
    wait_for(["seawall", "-b", os.environ.get("SEAWALL_BOOTSTRAP", BOOTSTRAP), "cluster", "health"])


def start_cluster(more_machines: list[str], dcs: int = 3) -> None:
    add_node(FIRST_MACHINES + more_machines, dcs)
    wait_until_healthy(FIRST_MACHINES + more_machines)
    (SCRATCH / "profile").write_text(f"export SEAWALL_BOOTSTRAP={BOOTSTRAP}\n")


def start_two_sites(_: list[str]) -> None:
    start_cluster(["c4", "b4"], dcs=2)


def start_store(_: list[str]) -> None:
    """Starts MinIO with an empty bucket, which on a single drive is a folder."""
    if not shutil.which("minio"):
        sys.exit("this page needs `minio` on the PATH; conda-forge has it as minio-server")
    (SCRATCH / "s3/backups").mkdir(parents=True)
    settings = {"ROOT_USER": "seawall", "ROOT_PASSWORD": "a-secret-for-tests", "BROWSER": "off", "CALLHOME_ENABLE": "off", "UPDATE": "off"}
    with (SCRATCH / "s3.log").open("w") as log:
        server = subprocess.Popen(
            ["minio", "server", "--quiet", "--address", f"{STORE_ADDRESS}:9000", str(SCRATCH / "s3")],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            env=os.environ | {f"MINIO_{name}": value for name, value in settings.items()},
            start_new_session=True,
        )
    deadline = time.monotonic() + WAIT_SECONDS
    while server.poll() is None and time.monotonic() < deadline:
        try:
            urllib.request.urlopen(f"http://{STORE_ADDRESS}:9000/minio/health/cluster", timeout=WAIT_SECONDS).close()
        except OSError:
            time.sleep(POLL_SECONDS)
        else:
            return
    sys.exit(f"MinIO is not ready:\n{(SCRATCH / 's3.log').read_text()}")


def secure_cluster(_: list[str]) -> None:
    """Gives a running cluster the state in which docs/operations/security.md leaves it, without rolling restarts."""
    script = f"""set -e
echo a-password-for-tests > admin.password
seawall user set admin --new-password-file admin.password
seawall config set super.users=User:admin authorization.enable=true
seawall cert ca --out node-ca
for machine in {" ".join(FIRST_MACHINES)}; do
  case $machine in c*) role=controller ;; *) role=broker ;; esac
  seawall cert node --ca node-ca --cluster-id {CLUSTER_ID} --role $role --id ${{machine#?}} --host $machine.example --out certs
done"""
    subprocess.run(["bash", "-c", script], check=True)
    crash(FIRST_MACHINES)
    for machine in FIRST_MACHINES:
        role, etc = ROLES[machine[0]], folder(SCRATCH, machine) / "etc/seawall"
        shutil.copy("node-ca/ca.pem", etc)
        settings = {"tls.ca": "/etc/seawall/ca.pem"}
        for key, suffix in [("tls.cert", "pem"), ("tls.key", "key")]:
            shutil.copy(f"certs/{role}-{machine[1]}.{suffix}", etc / f"node.{suffix}")
            settings |= {prefix + key: f"/etc/seawall/node.{suffix}" for prefix in (["", "client."] if role == "broker" else [""])}
        if role == "broker":
            settings |= {"client.authentication": "scram-sha-512,plain", "audit.log": "/var/lib/seawall/audit.jsonl"}
        with (etc / f"{role}.toml").open("a") as config:
            config.writelines(f'{key} = "{value}"\n' for key, value in settings.items())
        start(machine)
    login = {"TLS_CA": "node-ca/ca.pem", "USER": "admin", "PASSWORD_FILE": "admin.password"}
    with (SCRATCH / "profile").open("a") as profile:
        for name, value in login.items():
            os.environ[f"SEAWALL_BOOTSTRAP_{name}"] = value
            profile.write(f"export SEAWALL_BOOTSTRAP_{name}={value}\n")
    wait_until_healthy(FIRST_MACHINES)


def roll(arguments: list[str]) -> None:
    edit, machines = (arguments[1], arguments[2:]) if arguments[0] == "--edit" else (None, arguments)
    for machine in machines:
        if edit:
            subprocess.run(["sed", "-i", edit, folder(SCRATCH, machine) / f"etc/seawall/{ROLES[machine[0]]}.toml"], check=True)
        stop([machine], signal.SIGTERM)
        start(machine)
        wait_until_healthy([machine])


def crash(machines: list[str]) -> None:
    stop(machines, signal.SIGKILL)


def lose_disk(machines: list[str]) -> None:
    crash(machines)
    for machine in machines:
        shutil.rmtree(folder(SCRATCH, machine) / "var/lib/seawall" / ROLES[machine[0]])


def small_disk(arguments: list[str]) -> None:
    """Mounts in the page's namespace, because that of a command ends with the command."""
    machine, size = arguments
    mount = ["mount", "-t", "tmpfs", "-o", f"size={size}", "small-disk", str(folder(SCRATCH, machine) / "var/lib/seawall")]
    subprocess.run(["nsenter", "--target", "1", "--mount", *mount], check=True)


def open_transaction(arguments: list[str]) -> None:
    transactional_id, topic = arguments
    transaction.leave_open(transactional_id, topic, [(f"b{n}.example", 9092) for n in (1, 2, 3)])


def wait_for(arguments: list[str]) -> None:
    pattern, command = (arguments[1], arguments[2:]) if arguments[0] == "--output" else (None, arguments)
    deadline = time.monotonic() + WAIT_SECONDS
    while True:
        result = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
        if re.search(pattern, result.stdout, re.MULTILINE) if pattern else result.returncode == 0:
            return
        if time.monotonic() > deadline:
            sys.exit(f"waited {WAIT_SECONDS} s for `{shlex.join(command)}`, which exits with {result.returncode}:\n{result.stdout}")
        time.sleep(POLL_SECONDS)


COMMANDS: dict[str, Callable[[list[str]], None]] = {
    "sudo": sudo,
    "systemctl": systemctl,
    "journalctl": journalctl,
    "start-cluster": start_cluster,
    "start-two-sites": start_two_sites,
    "start-store": start_store,
    "secure-cluster": secure_cluster,
    "add-node": add_node,
    "roll": roll,
    "crash": crash,
    "lose-disk": lose_disk,
    "small-disk": small_disk,
    "open-transaction": open_transaction,
    "wait-for": wait_for,
}

if __name__ == "__main__":
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    COMMANDS[sys.argv[1]](sys.argv[2:])
