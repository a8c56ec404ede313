"""What the owner has asked for, as the manual defines it. Nothing here touches a file or a process.

Each fact has a set of possible values: steps that overlap can take effect in either order, a command that was cut off
may have had its effect, and the manual leaves some choices open. What is seen afterwards narrows the sets again.
"""

import copy
import functools
import itertools

from processes import FLAWS_OF

# The exit codes of a command that has changed nothing.
REFUSALS = {2, 3, 4, 7}


class Asked:
    def __init__(self, project, flaws):
        self.project = project
        # By the number of the release.
        self.flaws = flaws
        self.facts = {
            "up": {False},
            "file broken": {False},
            "file release": {0},
            "file secret": {0},
            "file copies": {project.copies},
            "file log": {0},
            "file zone": {0},
            "copies": {project.copies},
            "log": {0},
            "zone": {0},
            # The one that the last `up` or `config apply` has read.
            "secret": {0},
            # The release that the next `up` starts. None: the one in the files.
            "deployed": {None},
            # What an undo brings back. None: there is nothing to undo.
            "previous release": {None},
            "previous secret": {0},
            # A restart of web has failed, and goes on until the files have a release that starts.
            "still restarting": {False},
            # The same for a worker with `release_with`, which has a past of its own.
            "worker deployed": {None},
            "worker previous release": set(),
        }
        for number in flaws:
            self.facts[f"rejected {number}"] = {False}
        for ward in project.wards():
            self.facts |= {f"{ward} runs": {True}, f"{ward} release": {0}, f"{ward} secret": {0}}

    def __getitem__(self, fact):
        return self.facts[fact]

    def __setitem__(self, fact, values):
        self.facts[fact] = set(values)

    def copy(self):
        other = copy.copy(self)
        other.facts = dict(self.facts)
        return other

    def or_else(self, other):
        either = self.copy()
        for fact, values in other.facts.items():
            either[fact] = either[fact] | values
        return either

    def differs(self, fact, other):
        """Whether two facts may have different values."""
        return len(self[fact] | self[other]) > 1

    def may_be_flawed(self, ward):
        return any(self.flaws[release] in FLAWS_OF[ward] for release in self[f"{ward} release"])

    def after_round(self, done):
        """Returns what is asked for in the end, and all that may have been asked for at some time.

        `done` has the steps with their results and times.
        """
        ends = []
        meanwhile = self
        for order in itertools.permutations(done):
            if any(later.ended < earlier.began for earlier, later in itertools.combinations(order, 2)):
                continue
            asked = self
            for it in order:
                asked = asked.with_crashes().after(it.step, it.result)
                meanwhile = meanwhile.or_else(asked)
            end = asked.with_crashes()
            # The successor of a killed program may start after the other steps.
            for it in order:
                if it.step.kind == "kill program":
                    end.may_take_files(it.step.argument)
            ends.append(end)
            meanwhile = meanwhile.or_else(end)

        return functools.reduce(Asked.or_else, ends), meanwhile

    def after(self, step, result):
        if result is None:
            return self
        changed = self.copy()
        if step.kind == "reboot" and result.exit:
            changed["up"] = {False}
            return changed
        if result.exit in REFUSALS or (result.exit and self["up"] == {False}):
            return self
        if step.kind == "deploy" and result.exit:
            changed.stop_deploy()
            if self.project.room:
                # A copy may have made room for the candidate.
                changed.may_take_files("web")
            if result.exit in (1, 8):
                # One that could not begin has judged nothing.
                return self.or_else(changed) if "cannot go on" in result.text else changed
            passed = self.copy()
            passed.pass_deploy()
            return self.or_else(changed).or_else(passed)

        changed.carry_out(step)
        if step.kind == "start ward" and None in self["deployed"]:
            changed[f"{step.argument} release"] |= self["file release"]
            changed[f"{step.argument} secret"] |= self["file secret"]
        if step.kind in ("start ward", "kill program"):
            changed.may_take_files(step.argument)
        if step.kind in ("freeze copy", "break copy"):
            changed.may_take_files("web")
        if result.exit and (step.kind == "apply" or (step.kind, step.argument) == ("restart ward", "web")):
            changed["still restarting"] = {True}
        return changed if result.exit == 0 else self.or_else(changed)

    def carry_out(self, step):
        match step.kind:
            case "new release":
                self["file release"] = {step.number}
            case "new secret":
                self["file secret"] = {step.number}
            case "edit copies":
                self["file copies"] = {step.argument}
            case "edit log":
                self["file log"] = {step.number}
            case "edit zone":
                self["file zone"] = {step.number}
            case "break file":
                self["file broken"] = {True}
            case "mend file":
                self["file broken"] = {False}
                self["file zone"] = {step.argument}
            case "stop up" | "kill up":
                self["up"] = {False}
            case "start up" | "reboot":
                self.start_up()
            case "stop ward":
                self[f"{step.argument} runs"] = {False}
            case "start ward":
                self[f"{step.argument} runs"] = {True}
            case "restart ward":
                self[f"{step.argument} runs"] = {True}
                self.take_files(step.argument)
            case "apply":
                self.apply()
            case "upgrade":
                self["log"] = self["file log"]
            case "deploy":
                self.pass_deploy()
            case "undo":
                self.undo()

    def start_up(self):
        self["up"] = {True}
        self["still restarting"] = {False}
        for setting in ("copies", "log", "zone", "secret"):
            self[setting] = self[f"file {setting}"]
        for ward in self.project.wards():
            if ward == "web":
                self.start_as_deployed(ward, self["deployed"], self["file release"])
            elif self.project.follows(ward):
                self.start_as_deployed(ward, self["worker deployed"], self["web release"])
            else:
                self.start_as_deployed(ward, {None}, self["file release"])

    def start_as_deployed(self, ward, deployed, otherwise):
        """A release that was deployed has the secret that was last applied to it."""
        kept = deployed - {None}
        secrets = self[f"{ward} secret"] if kept else set()
        self[f"{ward} release"] = kept | (otherwise if None in deployed else set())
        self[f"{ward} secret"] = secrets | (self["file secret"] if None in deployed else set())
        if self.project.layout == "in place":
            self[f"{ward} release"] = self["file release"]

    def releases_for_follower(self):
        """A web program that does not run may have no release to follow."""
        has_release = self["web runs"] == {True} and not self.may_be_flawed("web") and self.project.layout != "in place"
        return self["web release"] if has_release else self["web release"] | self["file release"]

    def follow_web(self):
        releases = self.releases_for_follower()
        if any(True in self[f"rejected {release}"] for release in releases | self["file release"]):
            releases = releases | self["worker release"]
            self["worker secret"] |= self["file secret"]
        else:
            self["worker secret"] = self["file secret"]
        if releases != self["worker release"] or len(releases) > 1:
            self["worker deployed"] |= {None}
            self["worker previous release"] |= releases
        self["worker release"] = releases

    def take_files(self, ward):
        """A ward starts what is in the files, unless that was rejected."""
        if self.project.follows(ward):
            self.follow_web()
            return

        releases = set()
        secrets = set()
        for release in self["file release"]:
            is_rejected = self[f"rejected {release}"] if ward == "web" else {False}
            if False in is_rejected:
                releases.add(release)
                secrets |= self["file secret"]
            if True in is_rejected:
                releases |= self[f"{ward} release"]
                secrets |= self[f"{ward} secret"] | self["file secret"]

        if ward == "web" and releases != self["web release"]:
            self["worker deployed"] |= {None}
            self["worker previous release"] |= releases
            self["deployed"] |= {None}
            self["previous release"] |= self["web release"] | {None}
        if ward == "web" and secrets != self["web secret"]:
            self["previous secret"] = secrets | (self["previous secret"] if len(secrets) > 1 else set())
        self[f"{ward} release"] = releases
        self[f"{ward} secret"] = secrets

    def apply(self):
        self["copies"] = self["file copies"]
        self["log"] = self["file log"]
        read_before = self["secret"]
        self["secret"] = self["file secret"]
        for ward in self.project.wards():
            # A new release alone may count as a change, or not.
            may_stay = (self[f"{ward} secret"] | read_before) & self["file secret"]
            before = self[f"{ward} release"]
            has_link = self.project.layout != "in place"
            if ward == "web" and has_link and None not in self["deployed"]:
                self.apply_secret()
                continue

            self.take_files(ward)
            if may_stay or (has_link and (ward == "web" or self.project.follows(ward))):
                self[f"{ward} release"] |= before

    def apply_secret(self):
        """The release and its undo stay. A secret that came with a rejected release may stay out."""
        is_rejected = any(True in self[f"rejected {release}"] for release in self["file release"])
        is_new = not self["web secret"] & self["file secret"] and not is_rejected
        self["previous secret"] = self["file secret"] | (set() if is_new else self["previous secret"])
        self["web secret"] = self["file secret"] | (self["web secret"] if is_rejected else set())

    def pass_deploy(self):
        # A deploy of the release that runs leaves the undo as it was.
        if self["web release"] & self["file release"] or self.project.layout == "in place":
            self["previous release"] |= self["web release"] | self["deployed"] | {None}
            self["previous secret"] |= self["web secret"]
        else:
            self["previous release"] = self["web release"]
            self["previous secret"] = self["web secret"]
        self["web release"] = self["file release"]
        self["web secret"] = self["file secret"]
        self["deployed"] = self["file release"]
        self["copies"] |= self["file copies"]
        self.set_rejected(self["file release"], {False})

        if self.project.follows("worker"):
            is_new = not self["worker release"] & self["file release"] and self["worker runs"] == {True}
            earlier = set() if is_new else self["worker previous release"] | self.releases_for_follower()
            earlier |= self["previous release"] - {None} if None in self["worker deployed"] else set()
            self["worker previous release"] = self["worker release"] | earlier
            self["worker release"] = self["file release"]
            self["worker secret"] = self["file secret"]
            self["worker deployed"] = self["file release"]

    def stop_deploy(self):
        if self.project.follows("worker"):
            self.may_take_files("worker")
            self["worker deployed"] |= self["worker release"]
        self["previous release"] |= {None}
        if all(self.flaws[release] in FLAWS_OF["web"] for release in self["file release"]):
            self["deployed"] = self["web release"]
        else:
            self["deployed"] |= self["web release"]
        self.set_rejected(self["file release"], {False, True})

    def undo(self):
        if self.project.follows("worker"):
            is_certain = None not in self["previous release"] and self["worker release"] == self["web release"]
            self["worker release"] = self["worker previous release"] | (set() if is_certain else self["worker release"])
            self["worker deployed"] = self["worker release"] | (self["worker deployed"] & {None})
            self["worker secret"] |= self["previous secret"]
            self.may_take_files("worker")

        previous = self["previous release"] - {None}
        if None in self["previous release"]:
            self.set_rejected(self["web release"] if previous else set(), {False, True})
            self["web release"] |= previous
            self["web secret"] |= self["previous secret"] if previous else set()
            self["deployed"] |= previous
        else:
            self.set_rejected(self["web release"], {True})
            self["web release"] = previous
            self["web secret"] = self["previous secret"]
            self["deployed"] = previous
        self["previous release"] = {None}
        self.may_take_files("web")

    def set_rejected(self, releases, values):
        for release in releases:
            is_certain = len(releases) == 1
            self[f"rejected {release}"] = values if is_certain else values | self[f"rejected {release}"]

    def with_crashes(self):
        """A flawed program may start again at any time."""
        asked = self.copy()
        for ward in filter(self.may_be_flawed, self.project.wards()):
            asked.may_take_files(ward)
        if self.may_be_flawed("web") and None in self["deployed"]:
            # No copy of it may ever have been ready, so it has no release to keep.
            asked["web release"] |= self["file release"]
            asked["web secret"] |= self["file secret"]
        if True in self["still restarting"]:
            restarted = asked.copy()
            restarted.take_files("web")
            return asked.or_else(restarted)
        return asked

    def may_take_files(self, ward):
        """A new process has the release of its ward only where that is promised and possible."""
        is_kept = ward == "web" or self.project.follows(ward)
        deployed = self["deployed" if ward == "web" else "worker deployed"]
        if not is_kept or self.project.layout == "in place":
            self[f"{ward} release"] |= self["file release"]
        if not is_kept or None in deployed:
            self[f"{ward} secret"] |= self["file secret"]
        if self.project.follows(ward) and None in deployed:
            self["worker release"] |= self.releases_for_follower()

    def may_restart(self, step, ward):
        """Whether a step is a reason to end or to start processes of a ward."""
        match step.kind:
            case "restart ward" | "stop ward" | "start ward" | "kill program":
                return step.argument == ward
            case "deploy" | "undo":
                return ward == "web" or self.project.follows(ward)
            case "freeze copy" | "break copy":
                return ward == "web"
            case "apply":
                has_new_secret = self.differs("secret", "file secret") or self.differs(f"{ward} secret", "file secret")
                has_new_release = self.differs(f"{ward} release", "file release")
                return has_new_secret or has_new_release or (ward == "web" and self.differs("copies", "file copies"))
        return step.kind in ("stop up", "start up", "kill up", "reboot")


def differences(asked, seen):
    """How what runs differs from what was asked for, as pairs of a fact and a sentence."""
    if seen["up"] not in asked["up"]:
        return [("up", "`up` runs" if seen["up"] else "`up` has ended")]

    found = []
    if seen["up"] and seen["log"] not in asked["log"]:
        found.append(("log", f"the access log is number {seen['log']}, not {either(asked['log'])}"))
    for ward in asked.project.wards():
        counts = set() if asked[f"{ward} runs"] == {True} else {0}
        if True in asked[f"{ward} runs"]:
            copies = asked.project.following_workers if asked.project.follows(ward) else 1
            counts |= asked["copies"] if ward == "web" else {copies}
        if not seen["up"]:
            counts = {0}
        if len(seen[ward]) not in counts and not (seen["up"] and asked.may_be_flawed(ward)):
            found.append((f"{ward} count", f"{ward} has {len(seen[ward])} processes, not {either(counts)}"))

        for fact, values in ("release", {it[1] for it in seen[ward]}), ("secret", {it[2] for it in seen[ward]}):
            wanted = asked[f"{ward} {fact}"]
            if not values <= wanted:
                found.append((f"{ward} {fact}", f"{ward} has {fact} {either(values - wanted)}, not {either(wanted)}"))
    return found


def narrowed(asked, seen):
    """Takes what is seen as the truth from now on."""
    asked = asked.copy()
    asked["up"] = {seen["up"]}
    if not seen["up"]:
        return asked

    if seen["log"] is not None:
        asked["log"] = {seen["log"]}
    for ward in asked.project.wards():
        if asked.may_be_flawed(ward) and len(asked[f"{ward} release"]) == 1:
            continue
        if not asked.may_be_flawed(ward) or seen[ward]:
            asked[f"{ward} runs"] = {bool(seen[ward])}
        # A copy that is missing because it crashes keeps starting from the files.
        is_missing = ward == "web" and len(seen[ward]) < max(asked["copies"])
        if is_missing and asked.project.layout == "in place" and asked.may_be_flawed(ward):
            continue
        if seen[ward]:
            asked[f"{ward} release"] = {it[1] for it in seen[ward]}
            asked[f"{ward} secret"] = {it[2] for it in seen[ward]}
    if asked["web release"] == asked["file release"] and not asked.may_be_flawed("web"):
        asked["still restarting"] = {False}
    if seen["web"] and not asked.may_be_flawed("web") and asked["still restarting"] == {False}:
        # A wrong count is not asked for from now on: the node goes on trying to mend it.
        asked["copies"] = (asked["copies"] & {len(seen["web"])}) or asked["copies"]
    return asked


def either(values):
    return " or ".join(sorted(map(str, values)))
