---
namespace: ovenbird
name: cluster
version: 1.0.0 # scripts/release gives the built collection Ovenbird's version
readme: README.md
authors: [The Ovenbird authors]
description: Installs, grows, repairs and upgrades an Ovenbird cluster, and applies its manifests.
license: [Apache-2.0]
tags: [networking, infrastructure]
