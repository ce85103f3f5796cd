apiVersion: v2
name: rookery
description: A clustered MQTT service that you run yourself
type: application
version: 0.3.0
appVersion: "0.3.0"
kubeVersion: ">=1.25.0-0"
