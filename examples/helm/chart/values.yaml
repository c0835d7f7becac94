replicaCount: 1
image: mainstay-quickstart/web:1
# What the page returns.
version: "1"
