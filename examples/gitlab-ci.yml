# A GitLab pipeline for one team's folder of manifests; see `ovenbird docs git`. The runner has the `ovenbird` command.
# PLAN_TOKEN has the role `read`. APPLY_TOKEN has the role `operate`, and must be a protected variable.
variables:
  SET: shop

plan:
  stage: test
  variables: {OVENBIRD_TOKEN: $PLAN_TOKEN}
  script:
    - ovenbird validate -R -f "$SET"
    - ovenbird plan -R -f "$SET" --set "$SET" --prune > plan.txt
    - cat plan.txt
  artifacts: {paths: [plan.txt]}

apply:
  stage: deploy
  rules: [{if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH, when: manual}]
  variables: {OVENBIRD_TOKEN: $APPLY_TOKEN}
  script:
    - revision=$(sed -n 's/^Plan. .*(against revision \([0-9]*\)).$/\1/p' plan.txt)
    - ovenbird apply -R -f "$SET" --set "$SET" --prune --if-revision "$revision" -m "$CI_COMMIT_TITLE"
