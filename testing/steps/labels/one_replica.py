#!/usr/bin/env python3
"""Runs the project in shop/ with and without wardkeep, through the same everyday commands and faults.

[COMPOSE="docker compose"] python3 one_replica.py [--steps 50] [--seed 1] [--later SECONDS] [sequence] [database] [first_check] [surplus]

It needs what replicas.py needs, Compose 2 or later, nginx, and the ports 8010 to 8012.
"""

import argparse
import concurrent.futures
import itertools
import json
import pathlib
import random
import shutil
import subprocess
import tempfile
import time

from project import SHIFT, Project, ask
from rig.checks import until
from rig.load import Load

# Each string is a command of Compose, and each number a pause. A signal comes from inside, so that Docker takes it for a crash.
STEPS = {
    "up -d without a change": ["up -d"],
    "a release": [lambda shop: shop.release()],
    "a release with up -d": [lambda shop: shop.build(), "up -d"],
    "an edit of .env": [lambda shop: shop.set(SETTING=time.time()), "up -d"],
    "restart web": ["restart web"],
    "restart worker": ["restart worker"],
    "restart db": ["restart db"],
    "restart nginx": ["restart nginx"],
    "stop and start web": ["stop web", 4, lambda shop: shop.expect("web is stopped"), "start web"],
    "stop and start db": ["stop db", 4, lambda shop: shop.expect("db"), "start db"],
    "recreate db": ["up -d --force-recreate db"],
    "scale to 2 and back": ["up -d --scale web=2", 4, "up -d --scale web=1"],
    "run a one-off": ["run --rm -T web python /shop.py migrate"],
    "pause db for 4 s": ["pause db", 4, "unpause db"],
    "web crashes": ["exec -T web sh -c 'kill -USR1 1'"],
    "web exits with 0": ["exec -T web sh -c 'kill -USR2 1'"],
    "worker crashes": ["exec -T worker sh -c 'kill -USR1 1'"],
    "db crashes": ["exec -T db sh -c 'kill -QUIT 1'"],
    "kill web, and up -d": ["kill web", 4, "up -d"],
}
# These restart wardkeep's own container.
APART = {"restart wardkeep": ["restart wardkeep"], "restart all": ["restart"], "down and up": ["down", "up -d"]}


class Shop(Project):
    SOURCE = pathlib.Path(__file__).with_name("shop")

    def __init__(self, name, port, has_wardkeep=True, tables=0):
        self.port, self.has_wardkeep = port, has_wardkeep
        self.variables = {"PORT": port + SHIFT, "IMAGE": f"{name}{SHIFT}-app", "SETTING": 0, "TABLES": tables}
        self.releases = itertools.count()
        self.orders, self.answers = [], []
        super().__init__(name)

    def prepare(self):
        self.edit("nginx.conf", "UPSTREAM", "wardkeep" if self.has_wardkeep else "web")
        self.set(COMPOSE_PROFILES="wardkeep" if self.has_wardkeep else "")
        self.build()
        self.callback(self.shell, f"docker rmi {self.variables['IMAGE']}", check=False)

    def set(self, **variables):
        self.variables |= variables
        (self.dir / ".env").write_text("".join(f"{name}={value}\n" for name, value in self.variables.items()))

    def build(self):
        (self.dir / "release").write_text(f"{next(self.releases)} {self.name}")
        self.shell(f"docker build -t {self.variables['IMAGE']} .")

    def release(self):
        self.build()
        if self.has_wardkeep:
            # Later steps crash it on purpose, which a watch would blame on the release.
            assert "Left on the old image: worker." in self.wardkeep("deploy web -y --watch 0s").stdout
        self.compose("up -d --no-deps worker" if self.has_wardkeep else "up -d")

    def start(self):
        self.compose("up -d db wardkeep" if self.has_wardkeep else "up -d db")
        until(lambda: self.health() == "healthy", "the database")
        self.compose("up -d")
        until(lambda: self.sql("SELECT 1"), "the shop")

    def health(self):
        return self.inspect(self.containers("db", "--all"), ".State.Health.Status")[0]

    def expect(self, part):
        assert not self.has_wardkeep or part in self.status()[1], self.status()

    def sql(self, query, seconds=40):
        status, body, _ = ask("POST", "/", query, port=self.port, seconds=seconds)
        return json.loads(body) if status == 200 else None

    def request(self, number):
        if number % 3:
            is_served = ask("GET", "/", port=self.port)[0] == 200
        elif is_served := self.sql(f"INSERT INTO orders VALUES ({number}) RETURNING id"):
            self.orders.append(number)
        if is_served:
            self.answers.append(time.monotonic())

    def send(self, load):
        """Five requests a second. A third of them add an order."""
        numbers = itertools.count()
        with concurrent.futures.ThreadPoolExecutor(250) as pool:
            while not load.is_over.wait(0.2):
                pool.submit(self.request, next(numbers))

    def take(self, actions):
        """Returns for how long it was down: the sum of the times of over a second without a good answer."""
        self.answers = [time.monotonic()]
        for action in actions:
            if callable(action):
                action(self)
            elif isinstance(action, int):
                time.sleep(action)
            elif self.has_wardkeep or "wardkeep" not in action:
                self.compose(action, check=not action.startswith("exec"))
        time.sleep(3)
        until(lambda: self.sql("SELECT 1"), "an answer")
        time.sleep(given.later)
        if self.has_wardkeep:
            wanted = {"web": 1, "worker": 1, "db": 1}
            # The alarm about a crash lasts a minute from when it was noticed.
            until(lambda: self.status()[0] == 0 and self.ready() == wanted, "a true status", 70 - given.later)

        orders = set(self.orders)
        until(lambda: orders <= set(self.sql("SELECT id FROM orders WHERE is_sent") or []), "all orders", 20)
        assert self.sql("SELECT id FROM orders GROUP BY id HAVING count(*) > 1") == []
        gaps = (later - earlier for earlier, later in itertools.pairwise(self.answers))
        return sum(gap for gap in gaps if gap > 1)

    def __exit__(self, kind, *args):
        if kind and self.has_wardkeep:
            print(self.status(), self.compose("logs --tail 25 wardkeep db").stdout)
        return super().__exit__(kind, *args)


def sequence():
    dice = random.Random(given.seed)
    rounds = (dice.sample(list(STEPS), len(STEPS)) for _ in itertools.count())
    names = list(itertools.islice(itertools.chain.from_iterable(rounds), given.steps))
    worse = []
    with (
        Shop("with", 8010) as ours,
        Shop("without", 8011, False) as control,
        concurrent.futures.ThreadPoolExecutor(4) as pool,
    ):
        list(pool.map(Shop.start, [ours, control]))
        with Load() as load:
            load.add(ours.send, load)
            load.add(control.send, load)
            for name in names + list(APART):
                down, down_without = pool.map(Shop.take, [ours, control], [(STEPS | APART)[name]] * 2)
                print(f"{name}: down for {down:.1f} s, and {down_without:.1f} s without wardkeep", flush=True)
                if name in STEPS and down > down_without + 2:
                    worse.append(name)
        print(f"each of {len(ours.orders)} orders is stored once")
    assert not worse, worse


def database():
    with Shop("import", 8012, tables=30) as shop:
        shop.compose("up -d db wardkeep")
        started = shop.inspect(db := shop.containers("db"), ".State.StartedAt")
        until(lambda: "has not been healthy since it started" in shop.status()[1], "a report of the import")
        shop.start()
        assert shop.sql("SELECT count(*) FROM pg_tables WHERE tablename LIKE 'imported%'") == [30]
        print("the import of a minute has all 30 tables", flush=True)

        # When one of its processes is killed, PostgreSQL replays its log in the same run of the container.
        assert shop.sql("INSERT INTO imported_1 SELECT generate_series(1, 12000000)", 300) == []
        shop.shell(f"docker update --cpus 0.15 {db[0]}")
        shop.sql("COPY (SELECT 1) TO PROGRAM 'kill -KILL $PPID'")
        begun = time.monotonic()
        until(lambda: "it is busy" in shop.status()[1], "a report of the recovery")
        until(lambda: shop.health() == "healthy", "the end of the recovery", 600)
        print(f"the recovery has taken {time.monotonic() - begun:.0f} s", flush=True)
        assert shop.inspect(db, ".State.StartedAt") == started
        assert shop.sql("SELECT count(*) FROM imported_1", 300) == [12_010_000]


def first_check():
    with Shop("check", 8012) as shop:
        shop.edit(
            "docker-compose.yml",
            '[CMD, grep, -q, ":1F40 00000000:0000", /proc/net/tcp], interval: 2s',
            '"echo >>/checks; test $$SETTING = 0 || test -e /ready", interval: 1h',
        )
        shop.start()

        shop.set(SETTING=1)
        shop.compose("up -d")
        until(lambda: len(shop.compose("exec -T web grep ^ /checks", check=False).stdout) >= 3, "failed checks")
        assert shop.sql("SELECT 1", 2) is None
        shop.compose("exec -T web sh -c '>/ready'")
        until(lambda: shop.sql("SELECT 1"), "the new container")
        print(f"a new container waits for its check, and not for its interval: {shop.status()[1]}", flush=True)


def surplus():
    """Removes the new container while the old one stops, as a `compose up -d` does that finds both."""
    with Shop("surplus", 8012) as shop, concurrent.futures.ThreadPoolExecutor() as pool:
        shop.start()
        [old] = shop.containers("web")
        shop.compose("exec -T web sh -c '>/stops-slowly'")
        shop.build()
        deploy = pool.submit(shop.wardkeep, "deploy web -y --allow-unproven", check=False)
        until(lambda: "stopping" in shop.shell(f"docker logs {old}").stdout, "the stop of the old container", 200)
        others = set(shop.containers("web")) - {old}
        shop.shell(f"docker rm --force {' '.join(others)}")

        deploy.result()
        until(lambda: len(shop.containers("web", "--all")) == 1 and shop.sql("SELECT 1"), "one container that answers")
        print("the service keeps a container if its successor is removed", flush=True)


def make_nginx_image():
    nginx = shutil.which("nginx")
    script = f"""
        {{ echo {nginx}; ldd {nginx} | grep -o '/[^ ]*'; }} | tar -c --dereference -T - 2>/dev/null | tar -x
        mkdir -p etc run var/lib/nginx var/log/nginx
        echo root:x:0:0::/: >etc/passwd; echo root:x:0: >etc/group
        tar -c . | docker import --change 'CMD ["{nginx}", "-c", "/nginx.conf"]' - shop-nginx
    """
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run(["sh", "-ec", script], cwd=folder, check=True, stdout=subprocess.DEVNULL)


parser = argparse.ArgumentParser()
parser.add_argument("--steps", type=int, default=50)
parser.add_argument("--seed", type=int, default=1)
parser.add_argument("--later", type=int, default=60, help="when to begin to read `status`; it has a minute to be true")
parser.add_argument("parts", nargs="*", default=["sequence", "database", "first_check", "surplus"])
given = parser.parse_args()
if subprocess.run(["docker", "inspect", "shop-nginx"], capture_output=True, check=False).returncode:
    make_nginx_image()
for part in given.parts:
    {"sequence": sequence, "database": database, "first_check": first_check, "surplus": surplus}[part]()
