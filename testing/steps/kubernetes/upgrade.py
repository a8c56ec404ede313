#!/usr/bin/env python3
"""Upgrades the released Helm chart to this one on a real cluster, and installs this one anew. No pod has to run."""

import json
import subprocess

from cluster import Cluster
from rig import ROOT

CHART = "deploy/helm/wardkeep"
RELEASED = "de588106"
NO_CLASS = ["--set", "supervisor.volume.storageClassName="]


def install(name, root, *values):
    """Returns the Service and the storage class of the StatefulSet."""
    cluster.run("helm", "upgrade", "--install", name, root / CHART, *values)
    spec = json.loads(cluster.kubectl("get", "statefulset", name, "--output", "json").stdout)["spec"]
    return spec["serviceName"], spec["volumeClaimTemplates"][0]["spec"].get("storageClassName")


with Cluster() as cluster:
    archive = subprocess.check_output(["git", "archive", RELEASED, CHART], cwd=ROOT)
    subprocess.run(["tar", "-x"], input=archive, cwd=cluster.dir, check=True)
    for name, values in [("plain", []), ("no-class", NO_CLASS)]:
        assert install(name, cluster.dir, *values) == (name, None)
        assert install(name, ROOT, "--reuse-values") == install(name, ROOT, *values) == (name, None)
    assert install("new", ROOT, *NO_CLASS) == install("new", ROOT, *NO_CLASS) == ("new-pods", "")
    assert "clusterIP: None" in cluster.kubectl("get", "service", "new-pods", "--output", "yaml").stdout
    print("the released chart can be upgraded, and a new installation has a headless Service")
