"""What a seed chooses: a project, and the steps that happen to it. Nothing here touches a file or a process."""

import dataclasses
import itertools
import random

STEPS = 30
# The share of steps that begin while the one before them may still run, and the most that run together.
OVERLAP = 0.35
MOST_AT_ONCE = 3


@dataclasses.dataclass(frozen=True)
class Project:
    protocol: str = "http"
    copies: int = 2
    # "link": programs run from the link `current`. "file behind link": so does wardkeep. "in place": there is no link.
    layout: str = "link"
    sticky: bool = False
    workers: int = 0
    streams: bool = False
    tls: bool = False
    # How long a task of the background worker takes, and a migration. 0: there is none.
    task_seconds: int = 0
    migration_seconds: int = 0
    # The worker has `release_with`, and so many copies. 0: it has neither key.
    following_workers: int = 0
    # How long a program takes that a schedule starts. 0: there is none.
    backup_seconds: int = 0
    # A program that runs once at each start.
    setup: bool = False
    jobs: bool = False
    # A second project on the same machine, whose wards have the same names.
    neighbour: bool = False
    # There is memory for so many copies of the web program, and each process may open so many files. 0: no limit.
    room: int = 0
    open_files: int = 0
    # What makes the program awkward, from `TRAITS`. Such a project has only the web program.
    traits: tuple = ()

    def wards(self):
        """Those that keep running."""
        return ["web"] + ["worker"] * bool(self.task_seconds) + ["tasks"] * self.jobs

    def follows(self, ward):
        return ward == "worker" and self.following_workers > 0


@dataclasses.dataclass(frozen=True)
class Step:
    kind: str
    argument: object = None
    # It is also the number of the release, secret or log that the step makes, so leaving out a step changes no other.
    number: int = 0
    # The steps of one round overlap. Each begins `delay` seconds after the round.
    round: int = 0
    delay: float = 0


# How often each kind is drawn. More come as sequels.
WEIGHTS = {
    # Commands
    "restart ward": 3,
    "stop ward": 2,
    "start ward": 1,
    "apply": 2,
    "deploy": 1,
    "undo": 3,
    "upgrade": 5,
    "restart node": 1,
    "add job": 5,
    # What systemd and logrotate do
    "stop up": 2,
    "start up": 1,
    "reboot": 2,
    "rotate log": 1,
    # Edits
    "new release": 6,
    "new secret": 3,
    "edit copies": 2,
    "edit log": 2,
    "edit zone": 1,
    "break file": 1,
    "mend file": 1,
    # Faults, and time for them to show
    "kill program": 3,
    "freeze copy": 1,
    "break copy": 1,
    "slow database": 1,
    "kill up": 1,
    "wait": 1,
}

# What an owner is likely to do within the next three steps.
SEQUELS = {
    "stop ward": ["start ward"],
    "stop up": ["start up"],
    "kill up": ["start up"],
    "new release": ["deploy", "deploy", "deploy", "restart ward"],
    "new secret": ["apply", "apply", "reboot"],
    "edit copies": ["apply"],
    "edit log": ["apply"],
    "edit zone": ["mend file", "reboot"],
    "break file": ["mend file"],
}

FLAWS = ["", "", "", "", "", "web fails", "web crashes", "worker crashes", "migration fails"]


# Each history has some of the pairs of kinds, one right after the other. Any 169 seeds in a row have all of them.
PAIRS = random.Random(0).sample(list(itertools.product(WEIGHTS, repeat=2)), len(WEIGHTS) ** 2)
PAIRS_AT = [5, 12, 19, 26]


def choose_project(dice):
    is_http = dice.random() < 0.65
    workers = dice.choice([0, 0, 2])
    return Project(
        protocol="http" if is_http else "grpc",
        copies=dice.choice([1, 2, 2, 3]),
        layout=dice.choice(["link", "link", "file behind link", "in place"]),
        sticky=is_http and dice.random() < 0.5,
        workers=workers,
        # A stream would hold one of the few workers for ever.
        streams=is_http and not workers and dice.random() < 0.4,
        tls=dice.random() < 0.2,
        task_seconds=dice.choice([0, 0, 1, 1, 3, 3, 45]),
        migration_seconds=dice.choice([0, 1, 8]),
        setup=dice.random() < 0.3,
        jobs=dice.random() < 0.5,
        neighbour=dice.random() < 0.4,
    )


def choose_argument(kind, project, dice):
    choices = {
        "restart ward": ["web", *project.wards()],
        "stop ward": project.wards(),
        "start ward": project.wards(),
        "kill program": ["web", *project.wards()],
        "add job": ["now", "later"],
        "new release": FLAWS,
        "edit copies": [1, 2, 3],
        # A pause, and a time after which the copy counts as frozen.
        "freeze copy": [3, 45],
    }
    return dice.choice(choices.get(kind, [None]))


def generate(seed):
    """Returns a project and its steps. Any step may come in any state, so each selection of them is a history, too."""
    dice = random.Random(seed)
    project = choose_project(dice)
    more = random.Random(f"application {seed}")
    following_workers = more.choice([0, 1, 1, 2]) if project.task_seconds else 0
    project = dataclasses.replace(project, following_workers=following_workers, backup_seconds=more.choice([0, 1, 3]))
    planned = {}
    for index, number in enumerate(PAIRS_AT, seed * len(PAIRS_AT)):
        planned[number], planned[number + 1] = PAIRS[index % len(PAIRS)]
    if "add job" in planned.values():
        project = dataclasses.replace(project, jobs=True)

    kinds = [kind for kind in WEIGHTS if project.jobs or kind != "add job"]
    sequels = {number: (kind, choose_argument(kind, project, dice)) for number, kind in planned.items()}
    steps = []
    for number in range(1, STEPS + 1):
        kind = dice.choices(kinds, [WEIGHTS[kind] for kind in kinds])[0]
        kind, argument = sequels.pop(number, (kind, choose_argument(kind, project, dice)))
        if kind in SEQUELS:
            sequel = dice.choice(SEQUELS[kind])
            due = next(later for later in itertools.count(number + dice.choice([1, 1, 2, 3])) if later not in sequels)
            sequels[due] = (sequel, argument if kind == "stop ward" else choose_argument(sequel, project, dice))

        last = steps[-1] if steps else None
        together = sum(step.round == last.round for step in steps)
        if last and together < MOST_AT_ONCE and dice.random() < OVERLAP:
            steps.append(Step(kind, argument, number, last.round, last.delay + dice.choice([0, 0.2, 0.5, 1, 2, 4])))
        else:
            steps.append(Step(kind, argument, number, round=number))
    return with_limits(project, steps, random.Random(f"limits {seed}")), steps


def with_limits(project, steps, dice):
    most_copies = max([project.copies] + [step.argument for step in steps if step.kind == "edit copies"])
    room = dice.choice([0, 0, most_copies, most_copies + 1])
    return dataclasses.replace(project, room=room, open_files=dice.choice([0, 0, 256]))


# A program with one of the first three cannot have several copies.
TRAITS = ["memory", "lock", "timer", "children", "links", "secrets"]
AWKWARD_STEPS = 8
AWKWARD_KINDS = [
    ("restart ward", None),
    ("stop ward", None),
    ("new secret", None),
    ("deploy", ""),
    ("deploy", "web fails"),
    ("deploy", "web crashes"),
    ("deploy and undo", ""),
    ("upgrade", None),
    ("reboot", None),
    ("kill up", None),
    ("kill program", None),
]


def generate_awkward(seed):
    """The same for a program that was written to run alone. Any six seeds in a row have each trait."""
    dice = random.Random(f"awkward {seed}")
    traits = tuple(it for it in TRAITS if it == TRAITS[seed % len(TRAITS)] or dice.random() < 0.3)
    copies = 1 if set(traits) & set(TRAITS[:3]) else dice.choice([1, 2, 3])
    steps = [Step(*dice.choice(AWKWARD_KINDS), number, round=number) for number in range(1, AWKWARD_STEPS + 1)]
    return Project(copies=copies, traits=traits), steps


def rounds(steps):
    return [list(together) for _, together in itertools.groupby(steps, lambda step: step.round)]


def missing_pairs(seeds):
    """The pairs of kinds of which the second never comes right after the first."""
    missing = set(itertools.product(WEIGHTS, repeat=2))
    for seed in seeds:
        kinds = [step.kind for step in generate(seed)[1]]
        missing -= set(itertools.pairwise(kinds))
    return sorted(missing)
