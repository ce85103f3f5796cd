"""Renders the Helm chart with Helm's own code, and checks what comes out against the schemas of Kubernetes.

Needs helm-python-sdk and kubernetes-validate from PyPI; `scripts/test --all` installs them.
"""

import pathlib

import helm_python as helm
import kubernetes_validate
import yaml

CHART = str(pathlib.Path(__file__).parent.parent / "deploy/helm/rookery")
KUBERNETES = "1.30"


def render(values):
    """The chart's objects by kind and name."""
    with helm.Chart.load(CHART) as chart:
        files = chart.render(values, name="rookery", namespace="mqtt")
    texts = [text for name, text in files.items() if name.endswith(".yaml")]
    objects = [each for text in texts for each in yaml.safe_load_all(text) if each]
    for each in objects:
        kubernetes_validate.validate(each, KUBERNETES, strict=True)
    return {(each["kind"], each["metadata"]["name"]): each for each in objects}


def refused(values):
    with helm.Chart.load(CHART) as chart:
        try:
            chart.validate_schema(values)
        except helm.HelmError:
            return True
    return False


def nodes_get_credentials():
    values = {
        "s3": {"secret": "key", "caSecret": "authority"},
        "serviceAccountName": "writer",
        "settings": {"outbound.allow": "10.0.0.0/8", "ingest.region": "eu"},
    }
    assert not refused(values)
    pod = render(values)["StatefulSet", "rookery"]["spec"]["template"]["spec"]
    node, watchdog = pod["containers"]
    assert watchdog["args"] == ["watchdog", "--data-dir", watchdog["volumeMounts"][0]["mountPath"]]
    assert pod["serviceAccountName"] == "writer" and node["envFrom"] == [{"secretRef": {"name": "key"}}]
    (volume,) = [each["name"] for each in pod["volumes"] if each.get("secret", {}).get("secretName") == "authority"]
    (folder,) = [each["mountPath"] for each in node["volumeMounts"] if each["name"] == volume]
    assert {"name": "AWS_CA_BUNDLE", "value": f"{folder}/ca.crt"} in node["env"]


def main():
    assert not helm.lint(CHART)["errors"]

    objects = render({})
    nodes, scripts = objects["StatefulSet", "rookery"]["spec"], objects["ConfigMap", "rookery"]["data"]
    pod = nodes["template"]["spec"]
    assert nodes["replicas"] == 3 and nodes["updateStrategy"]["type"] == "RollingUpdate"
    assert pod["containers"][0]["readinessProbe"]["httpGet"]["path"] == "/readyz"
    (rule,) = pod["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
    assert rule["topologyKey"] == "kubernetes.io/hostname"
    assert rule["labelSelector"]["matchLabels"].items() <= nodes["template"]["metadata"]["labels"].items()
    # stop.sh may wait for other nodes before it stops this one, and leaves it a minute to end.
    _, script, seconds, service = pod["containers"][0]["lifecycle"]["preStop"]["exec"]["command"]
    assert pod["terminationGracePeriodSeconds"] - int(seconds) == 60 and service == "rookery-ready.mqtt.svc"
    # The name of the service must be gone when all nodes are to stop.
    assert "publishNotReadyAddresses" not in objects["Service", "rookery-ready"]["spec"]
    mounts = {each["mountPath"]: each["name"] for each in pod["containers"][0]["volumeMounts"]}
    assert mounts[str(pathlib.PurePath(script).parent)] == "member" and scripts["stop.sh"].startswith("#!/bin/sh\n")
    # Kubernetes sets variables named after services. A node would refuse them as unknown settings.
    assert pod["enableServiceLinks"] is False

    values = {
        "nodes": 5,
        "antiAffinity": "preferred",
        "settings": {"limits.connections": 5000000, "node.domain": "mqtt.example.com"},
        "tls": {"secret": "certificate"},
        "storage": {"className": "fast"},
        "tolerations": [{"key": "mqtt", "operator": "Exists"}],
        "nodeSelector": {"disk": "fast"},
        "service": {"annotations": {"a": "b"}, "ports": {"mqtt": 1883}},
    }
    objects = render(values)
    variables = objects["StatefulSet", "rookery"]["spec"]["template"]["spec"]["containers"][0]["env"]
    variables = {each["name"]: each.get("value") for each in variables}
    assert variables["ROOKERY_LIMITS_CONNECTIONS"] == "5000000"
    assert variables["ROOKERY_NODE_DOMAIN"] == "mqtt.example.com"
    names = objects["ConfigMap", "rookery"]["data"]["nodes"].split()
    assert names[4] == "rookery-4.rookery-nodes.mqtt.svc" and len(names) == 5
    assert variables["ROOKERY_CLUSTER_ADVERTISE"] == "$(ROOKERY_NODE_NAME).rookery-nodes.mqtt.svc:7946"

    for wrong in [{"nodes": "3"}, {"node": 3}, {"settings": {"limit.connections": 1}}]:
        assert refused(wrong), wrong
    nodes_get_credentials()
    print("the chart is good")


if __name__ == "__main__":
    main()
