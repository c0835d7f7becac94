# Save as .github/workflows/mainstay.yaml. See docs/guides/cli.md.
# The runner has mainstay installed. The secret KUBECONFIG contains a kubeconfig for the namespace shop.
name: mainstay
on:
  pull_request:
  push:
    branches: [main]
permissions:
  contents: read
jobs:
  mainstay:
    runs-on: self-hosted
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - name: Validate the manifests
        run: mainstay vet --live-namespace shop --annotations github
      - name: Write the kubeconfig
        env:
          CONTENT: ${{ secrets.KUBECONFIG }}
        run: |
          (umask 077 && printf '%s\n' "$CONTENT" >"$RUNNER_TEMP/kubeconfig")
          echo "KUBECONFIG=$RUNNER_TEMP/kubeconfig" >>"$GITHUB_ENV"
      - name: Show the changes
        if: github.event_name == 'pull_request'
        # Exit code 1 only means that objects would change.
        run: mainstay diff --merged --annotations github || [ $? -eq 1 ]
      - name: Wait for the rollout
        if: github.event_name == 'push'
        run: mainstay wait --timeout 10m
