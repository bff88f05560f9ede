apiVersion: v2
name: mqcontainer
description: An Apache RocketMQ 5 server with brokers, NameServers, Controllers and Proxies in one kind of pod
type: application
version: 0.1.6
appVersion: "0.1.6"
kubeVersion: ">=1.23.0-0"
keywords: [rocketmq, messaging]
