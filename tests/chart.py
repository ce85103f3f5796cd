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


def options_reach_their_objects():
    values = {
        "autoscaling": {"enabled": True},
        "topology": {"fromNodes": True, "zones": "required"},
        "console": {"enabled": True, "service": {"type": "LoadBalancer", "loadBalancerSourceRanges": ["10.0.0.0/8"]}},
        "service": {"type": "LoadBalancer", "externalTrafficPolicy": "Local"},
        "backup": {"to": "/backups", "claim": "shared", "keep": 0, "keySecret": "key"},
        "restore": {"from": "s3://lake/old"},
        "resources": {"limits": {"memory": "8Gi"}},
        "podLabels": {"team": "iot"},
        "podAnnotations": {"prometheus.io/scrape": "false"},
        "extraEnv": [{"name": "AWS_REGION", "value": "eu-west-1"}],
        "extraEnvFrom": [{"configMapRef": {"name": "more"}}],
        "extraVolumes": [{"name": "more", "emptyDir": {}}],
        "extraVolumeMounts": [{"name": "more", "mountPath": "/more"}],
    }
    assert not refused(values)
    objects = render(values)
    nodes = objects["StatefulSet", "rookery"]["spec"]
    assert nodes["replicas"] == objects["HorizontalPodAutoscaler", "rookery"]["spec"]["minReplicas"] == 3
    assert objects["Service", "rookery"]["spec"]["externalTrafficPolicy"] == "Local"
    assert objects["Service", "rookery-console"]["spec"]["loadBalancerSourceRanges"] == ["10.0.0.0/8"]
    metadata, pod = nodes["template"]["metadata"], nodes["template"]["spec"]
    assert metadata["labels"]["team"] == "iot" and metadata["annotations"]["prometheus.io/scrape"] == "false"
    assert pod["topologySpreadConstraints"][0]["whenUnsatisfiable"] == "DoNotSchedule"
    assert "--restore=s3://lake/old" in pod["initContainers"][0]["args"]
    for container in pod["initContainers"][0], pod["containers"][0]:
        variables = {each["name"]: each.get("value") for each in container["env"]}
        assert variables["ROOKERY_BACKUP_KEEP"] == "0" and {"BACKUP_KEY", "AWS_REGION"} <= variables.keys()
        assert container["resources"]["limits"] == {"memory": "8Gi"}
        mounts = {each["name"] for each in container["volumeMounts"]} - {"data"}
        assert {"more", "backups", "topology"} <= mounts <= {each["name"] for each in pod["volumes"]}


def a_restored_cluster_needs_its_own_prefix():
    for values in [{"backup": {"to": "s3://lake/old/"}}, {"settings": {"backup.to": "s3://lake/old"}}]:
        message = ""
        try:
            render(values | {"restore": {"from": "s3://lake/old"}})
        except helm.HelmError as error:
            message = str(error)
        assert "backup.to must differ from restore.from" in message, values


def main():
    assert not helm.lint(CHART)["errors"]

    objects = render({})
    nodes = objects["StatefulSet", "rookery"]["spec"]
    pod = nodes["template"]["spec"]
    assert nodes["replicas"] == 3 and nodes["updateStrategy"]["type"] == "RollingUpdate"
    assert pod["containers"][0]["readinessProbe"]["httpGet"]["path"] == "/readyz"
    (rule,) = pod["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
    assert rule["topologyKey"] == "kubernetes.io/hostname"
    assert rule["labelSelector"]["matchLabels"].items() <= nodes["template"]["metadata"]["labels"].items()
    hook = pod["containers"][0]["lifecycle"]["preStop"]["exec"]["command"]
    assert f"--grace-period={pod['terminationGracePeriodSeconds']}s" in hook
    assert "--ready-pods=rookery-ready.mqtt.svc" in hook
    assert pod["containers"][0]["resources"]["limits"] == {"memory": "2Gi"}
    # An upgrade must not overwrite what the nodes have stored there.
    assert "data" not in objects["Secret", "rookery-cluster"]
    assert all(rule["resourceNames"] for rule in objects["Role", "rookery"]["rules"])
    resized = render({"nodes": 6, "storage": {"growTo": "1Ti"}})["StatefulSet", "rookery"]["spec"]
    assert resized == nodes | {"replicas": 6}, "no pod restarts"
    # The name of the service must be gone when all nodes are to stop.
    assert "publishNotReadyAddresses" not in objects["Service", "rookery-ready"]["spec"]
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
    assert variables["ROOKERY_CLUSTER_ADVERTISE"] == "$(ROOKERY_NODE_NAME).rookery-nodes.mqtt.svc:7946"

    for wrong in [{"nodes": "3"}, {"node": 3}, {"settings": {"limit.connections": 1}}]:
        assert refused(wrong), wrong
    nodes_get_credentials()
    options_reach_their_objects()
    a_restored_cluster_needs_its_own_prefix()
    print("the chart is good")


if __name__ == "__main__":
    main()
