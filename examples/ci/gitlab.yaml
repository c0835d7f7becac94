# Save as .gitlab-ci.yml. See docs/guides/cli.md.
# The runner has mainstay installed. The file variable KUBECONFIG contains a kubeconfig for the namespace shop.
variables:
  GIT_DEPTH: "0"

.merge-request:
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"
  artifacts:
    when: always
    reports:
      codequality: mainstay.report

vet:
  extends: .merge-request
  script:
    - mainstay vet --live-namespace shop --annotations gitlab >mainstay.report

diff:
  extends: .merge-request
  script:
    # Exit code 1 only means that objects would change.
    - mainstay diff --merged --annotations gitlab >mainstay.report || [ $? -eq 1 ]

wait:
  rules:
    - if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH
  script:
    - mainstay wait --timeout 10m
