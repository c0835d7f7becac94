apiVersion: v2
name: page
description: A web page with a generated password
version: 1.0.0
